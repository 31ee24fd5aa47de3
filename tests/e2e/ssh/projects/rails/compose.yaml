x-app: &app
  build:
    context: "."
    target: "app"
    args:
      - "APP_UID=${UID:-1000}"
      - "RAILS_ENV=${RAILS_ENV:-production}"
      - "NODE_ENV=${NODE_ENV:-production}"
  depends_on:
    postgres:
      condition: "service_started"
      required: false
    redis:
      condition: "service_started"
      required: false
  env_file:
    - ".env"
  restart: "${RESTART:-unless-stopped}"
  stop_grace_period: "3s"
  tty: true
  volumes:
    - "${WEB_VOLUME:-./public:/app/public}"

x-assets: &assets
  build:
    context: "."
    target: "assets"
    args:
      - "NODE_ENV=${NODE_ENV:-production}"
  env_file:
    - ".env"
  profiles: ["assets"]
  restart: "${RESTART:-unless-stopped}"
  stop_grace_period: "3s"
  tty: true
  volumes:
    - ".:/app"

services:
  postgres:
    deploy:
      resources:
        limits:
          cpus: "${POSTGRES_CPUS:-0}"
          memory: "${POSTGRES_MEMORY:-0}"
    environment:
      POSTGRES_USER: "${POSTGRES_USER}"
      POSTGRES_PASSWORD: "${POSTGRES_PASSWORD}"
    image: "postgres:18"
    profiles: ["postgres"]
    restart: "${RESTART:-unless-stopped}"
    stop_grace_period: "3s"
    volumes:
      - "postgres:/var/lib/postgresql"

  redis:
    deploy:
      resources:
        limits:
          cpus: "${REDIS_CPUS:-0}"
          memory: "${REDIS_MEMORY:-0}"
    image: "redis:8"
    profiles: ["redis"]
    restart: "${RESTART:-unless-stopped}"
    stop_grace_period: "3s"
    volumes:
      - "redis:/data"

  web:
    <<: *app
    deploy:
      resources:
        limits:
          cpus: "${WEB_CPUS:-0}"
          memory: "${WEB_MEMORY:-0}"
    healthcheck:
      test: "${WEB_HEALTHCHECK:-curl localhost:8000/up}"
      interval: "60s"
      timeout: "3s"
      start_period: "5s"
      retries: 3
    ports:
      - "${WEB_FORWARD:-127.0.0.1:8000}:${PORT:-8000}"
    profiles: ["web"]

  worker:
    <<: *app
    command: "bundle exec sidekiq"
    entrypoint: []
    deploy:
      resources:
        limits:
          cpus: "${WORKER_CPUS:-0}"
          memory: "${WORKER_MEMORY:-0}"
    profiles: ["worker"]

  cable:
    <<: *app
    command: "puma -p 28080"
    entrypoint: []
    deploy:
      resources:
        limits:
          cpus: "${CABLE_CPUS:-0}"
          memory: "${CABLE_MEMORY:-0}"
    ports:
      - "${CABLE_FORWARD:-127.0.0.1:28080}:${CABLE_PORT:-28080}"
    profiles: ["cable"]

  js:
    <<: *assets
    command: "yarn build --watch"

volumes:
  postgres: {}
  redis: {}
