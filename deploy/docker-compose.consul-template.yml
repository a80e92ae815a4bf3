# consul-template in reception-agent's place: it writes keyrouter's services.toml from Consul's catalog.
#
#   FILES=deploy/docker-compose.consul-template.yml scripts/compose up -d
#
# Consul runs the health checks of the demos (consul/demo.json). spawn-proxy has a fixed list of nodes: one that is down
# gets no reads, and its writes are queued. docker-compose.stack.yml has the other daemons too.
# Consul has no ACLs here, and only these containers can reach it.

x-container: &container
  restart: unless-stopped
  read_only: true
  tmpfs: ["/tmp:size=16m,mode=1777"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: 256m
  pids_limit: 256
  cpus: 1.0
  stop_grace_period: 30s
  networks: [muster]
  logging:
    driver: json-file
    options: { max-size: "10m", max-file: "3" }

x-daemon: &daemon
  <<: *container
  user: ${MUSTER_USER:?run scripts/secrets first}
  healthcheck: &often
    interval: ${MUSTER_HEALTH_INTERVAL:-5s}

x-demo: &demo
  <<: *daemon
  image: muster/demo:${MUSTER_TAG:-latest}
  pull_policy: never

services:
  consul:
    <<: *container
    image: ${CONSUL_IMAGE:-consul:1.8.7}
    user: "100:1000"
    entrypoint: [consul]
    command: [agent, -config-file=/etc/consul/server.json, -config-file=/etc/consul/demo.json]
    volumes:
      - consul-data:/consul/data
      - ./consul/server.json:/etc/consul/server.json:ro
      - ./consul/demo.json:/etc/consul/demo.json:ro
    healthcheck:
      <<: *often
      test: [CMD, consul, catalog, services]
      timeout: 5s
      retries: 3
      start_period: 20s

  demo-1:
    <<: *demo
    environment: { DEMO_NAME: demo-1 }
    volumes: ["demo-1-data:/var/lib/demo"]
    ports: ["127.0.0.1:${DEMO_1_PORT:-8081}:8080"]

  demo-2:
    <<: *demo
    environment: { DEMO_NAME: demo-2 }
    volumes: ["demo-2-data:/var/lib/demo"]
    ports: ["127.0.0.1:${DEMO_2_PORT:-8082}:8080"]

  demo-3:
    <<: *demo
    environment: { DEMO_NAME: demo-3 }
    volumes: ["demo-3-data:/var/lib/demo"]
    ports: ["127.0.0.1:${DEMO_3_PORT:-8083}:8080"]

  consul-template:
    <<: *container
    image: ${CONSUL_TEMPLATE_IMAGE:-hashicorp/consul-template:0.41}
    user: ${MUSTER_USER:?run scripts/secrets first}
    entrypoint: [consul-template]
    # consul-template forwards SIGTERM to its child, and here it has none.
    stop_signal: SIGINT
    command:
      - -consul-addr=consul:8500
      - -wait=200ms:2s
      - -template=/etc/muster/services.toml.tmpl:/var/lib/services/services.toml
    depends_on:
      consul: { condition: service_healthy }
      # The volume takes its mode from keyrouter's image, which lets consul-template write.
      keyrouter: { condition: service_started }
    volumes:
      - ./services.toml.tmpl:/etc/muster/services.toml.tmpl:ro
      - services:/var/lib/services

  keyrouter:
    <<: *daemon
    image: muster/keyrouter:${MUSTER_TAG:-latest}
    pull_policy: never
    environment:
      KEYROUTER_WATCH: "true"
      KEYROUTER_HOLD_EMPTY: "true"
      KEYROUTER_API_TOKEN_FILE: /run/secrets/keyrouter-token
    volumes: ["services:/var/lib/services:ro"]
    secrets: [keyrouter-token]
    ports: ["127.0.0.1:${KEYROUTER_PORT:-8080}:8080"]

  spawn-proxy:
    <<: *daemon
    image: muster/spawn-proxy:${MUSTER_TAG:-latest}
    pull_policy: never
    mem_limit: 512m
    environment:
      SPAWN_PROXY_NODE: demo-1:8080 demo-2:8080 demo-3:8080
      SPAWN_PROXY_CHECK_SEC: 1s
      SPAWN_PROXY_CHECK_URL: /info
      SPAWN_PROXY_HEALTH_CHECK_TIMEOUT: 2s
      SPAWN_PROXY_TIMEOUT: 5s
      SPAWN_PROXY_UPDATES_TIMEOUT: 10s
      SPAWN_PROXY_UPDATES_STATUS_URL: http://127.0.0.1:${SPAWN_PROXY_API_PORT:-7118}
      SPAWN_PROXY_API_TOKEN_FILE: /run/secrets/spawn-proxy-token
    volumes: ["spawn-proxy-data:/var/lib/spawn-proxy"]
    secrets: [spawn-proxy-token]
    ports:
      - "127.0.0.1:${SPAWN_PROXY_PORT:-7117}:7117"
      - "127.0.0.1:${SPAWN_PROXY_API_PORT:-7118}:7118"

networks:
  muster: {}

volumes:
  consul-data: {}
  demo-1-data: {}
  demo-2-data: {}
  demo-3-data: {}
  services: {}
  spawn-proxy-data: {}

secrets:
  spawn-proxy-token: { file: "${MUSTER_SECRETS:-./secrets}/spawn-proxy-token" }
  keyrouter-token: { file: "${MUSTER_SECRETS:-./secrets}/keyrouter-token" }
