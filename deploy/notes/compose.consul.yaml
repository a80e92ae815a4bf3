# In place of compose.yaml: any number of copies, which register in Consul. consul-template renders the proxy's list.
services:
  app:
    build: { context: ., dockerfile: consul.Dockerfile }
    scale: 3
    restart: unless-stopped
    stop_grace_period: 1m
    environment:
      SPAWN_PROXY_BESIDE_SERVICE: 127.0.0.1:${APP_PORT:?}
      SPAWN_PROXY_BESIDE_DATA: ${APP_DATA:?}
      SPAWN_PROXY_BESIDE_SECRET_FILE: /run/secrets/nodes
      RECEPTION_AGENT_BACKEND: consul://consul:8500
    volumes: ["copies:/copies"]
    secrets: [nodes]

  proxy:
    image: localhost/muster/spawn-proxy-templated
    restart: unless-stopped
    user: ${MUSTER_USER:?set it in .env to the user id that owns the file secret}
    entrypoint: [consul-template, -consul-addr=consul:8500, -consul-retry-attempts=0, -wait=500ms:5s]
    command:
      - -template=/nodes.toml.tmpl:/tmp/nodes.toml
      - -exec=trap '' HUP; exec spawn-proxy --config /tmp/nodes.toml
      - -exec-reload-signal=SIGHUP
      - -exec-kill-signal=SIGTERM
    init: true
    stop_signal: SIGINT
    environment:
      SPAWN_PROXY_NODES_SECRET_FILE: /run/secrets/nodes
      SPAWN_PROXY_API_HOST: 127.0.0.1
    ports: ["127.0.0.1:8000:7117"]
    volumes: ["copies-log:/var/lib/spawn-proxy", "./nodes.toml.tmpl:/nodes.toml.tmpl:ro"]
    secrets: [nodes]

  # Without ACLs, so keep containers that you do not trust out of this project's network.
  consul:
    image: consul:1.8.7
    restart: unless-stopped
    command: agent -server -bootstrap -node=consul -data-dir=/consul/data -bind=127.0.0.1 -client=0.0.0.0 -hcl=disable_update_check=true
    volumes: ["consul:/consul/data"]

volumes: { copies: {}, copies-log: {}, consul: {} }

secrets:
  nodes: { file: ./secret }
