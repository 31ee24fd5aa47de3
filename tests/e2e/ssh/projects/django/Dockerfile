FROM node:24-slim AS assets
ARG NODE_ENV="production"
RUN mkdir -p /app/public && echo "${NODE_ENV}" >/app/public/assets.txt

FROM python:3.14-slim AS app
WORKDIR /app
ARG APP_UID=1000
RUN useradd -u "${APP_UID}" python && mkdir static && chown -R python:python /app
USER python
ARG DEBUG="true"
ENV BUILT_WITH="DEBUG=${DEBUG}"
COPY --chown=python:python --from=assets /app/public /public
COPY --chown=python:python . .
ENTRYPOINT ["/app/bin/entrypoint"]
EXPOSE 8000
CMD ["gunicorn", "shop.wsgi"]
