FROM node:24-slim AS builder
COPY . /var/www
RUN mkdir -p /var/www/public/build && echo '{}' >/var/www/public/build/manifest.json

FROM nginx:alpine
COPY --from=builder /var/www/public /var/www/public
EXPOSE 80
CMD ["nginx", "-g", "daemon off;"]
