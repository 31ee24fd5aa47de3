FROM ruby:4.0-slim AS assets
ARG NODE_ENV="production"
RUN mkdir -p /app/public && echo "${NODE_ENV}" >/app/public/assets.txt

FROM ruby:4.0-slim AS app
WORKDIR /app
ARG APP_UID=1000
RUN useradd -u "${APP_UID}" ruby && mkdir public && chown -R ruby:ruby /app
USER ruby
ARG RAILS_ENV="development"
ENV BUILT_WITH="RAILS_ENV=${RAILS_ENV}"
COPY --chown=ruby:ruby --from=assets /app/public /public
COPY --chown=ruby:ruby . .
ENTRYPOINT ["/app/bin/entrypoint"]
EXPOSE 8000
CMD ["rails", "server"]
