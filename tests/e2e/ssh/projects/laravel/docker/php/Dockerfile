FROM php:8.5-fpm AS builder
COPY . /var/www

FROM php:8.5-fpm AS production
COPY --from=builder /var/www /var/www
ENV BUILT_WITH=production
USER www-data
CMD ["php-fpm"]

FROM production AS development
ENV BUILT_WITH=development
