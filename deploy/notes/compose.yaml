# Three copies of the application behind spawn-proxy.
x-app: &app
  build: .
  restart: unless-stopped
  stop_grace_period: 1m
  environment:
    SPAWN_PROXY_BESIDE_SERVICE: 127.0.0.1:${APP_PORT:?}
    SPAWN_PROXY_BESIDE_DATA: ${APP_DATA:?}
    SPAWN_PROXY_BESIDE_SECRET_FILE: /run/secrets/nodes
  secrets: [nodes]

services:
  app-1: { <<: *app, volumes: ["app-1:${APP_DATA}"] }
  app-2: { <<: *app, volumes: ["app-2:${APP_DATA}"] }
  app-3: { <<: *app, volumes: ["app-3:${APP_DATA}"] }

  proxy:
    image: localhost/muster/spawn-proxy
    restart: unless-stopped
    user: ${MUSTER_USER:?set it in .env to the user id that owns the file secret}
    environment:
      SPAWN_PROXY_NODE: app-1:7117 app-2:7117 app-3:7117
      SPAWN_PROXY_NODES_SECRET_FILE: /run/secrets/nodes
      SPAWN_PROXY_API_HOST: 127.0.0.1
    ports: ["127.0.0.1:8000:7117"]
    volumes: ["log:/var/lib/spawn-proxy"]
    secrets: [nodes]

volumes: { app-1: {}, app-2: {}, app-3: {}, log: {} }

secrets:
  nodes: { file: ./secret }
