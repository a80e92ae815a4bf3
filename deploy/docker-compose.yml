# Muster in containers: five of the daemons turn three demo services into a cluster. See docs/guide/compose.md.
#
#   scripts/compose up -d
#
# It has no `version`, and .env lies beside it: Compose 1.28 and later and Compose v2 read both.

x-container: &container
  restart: unless-stopped
  read_only: true
  tmpfs: ["/tmp:size=16m,mode=1777"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: 256m
  pids_limit: 256
  cpus: 1.0
  # Longer than any drain.
  stop_grace_period: 30s
  networks: [muster]
  logging: &logging
    driver: json-file
    options: { max-size: "10m", max-file: "3" }

x-daemon: &daemon
  <<: *container
  # The owner of the secrets.
  user: ${MUSTER_USER:?run scripts/secrets first}
  # The image defines the check: each daemon's `healthcheck` command.
  healthcheck: &often
    interval: ${MUSTER_HEALTH_INTERVAL:-5s}

x-demo: &demo
  <<: *daemon
  image: muster/demo:${MUSTER_TAG:-latest}
  pull_policy: never
  # Reaps orphaned processes.
  init: true
  # The agent runs the demo and keeps it registered in Consul.
  entrypoint: [reception-agent, register, demo, --port, "8080"]
  command: ["--", demo]
  depends_on:
    consul: { condition: service_healthy }
  secrets: [consul-token]

x-gone-runner: &gone-runner
  <<: *daemon
  image: muster/gone-runner:${MUSTER_TAG:-latest}
  pull_policy: never
  init: true
  command: [run, --id, beat, --, /job.sh]
  depends_on:
    redis: { condition: service_healthy }
  volumes:
    - job:/var/lib/job
    - ./examples/job.sh:/job.sh:ro
  secrets: [redis-password, gone-key, gone-runner-token]

x-gone-runner-environment: &gone-runner-environment
  GONE_RUNNER_LOCK: redis://redis:6379?password-file=/run/secrets/redis-password
  GONE_RUNNER_EXPIRY: 10s
  GONE_RUNNER_LISTEN: tcp://*:7141
  GONE_RUNNER_KEY_FILE: /run/secrets/gone-key
  GONE_RUNNER_API_TOKEN_FILE: /run/secrets/gone-runner-token

x-cluster-node: &cluster-node
  <<: *daemon
  image: muster/cluster-node:${MUSTER_TAG:-latest}
  pull_policy: never
  mem_limit: 512m
  secrets: [cluster-secret, cluster-node-token]

x-cluster-node-environment: &cluster-node-environment
  CLUSTER_NODE_SECRET_FILE: /run/secrets/cluster-secret
  CLUSTER_NODE_API_TOKEN_FILE: /run/secrets/cluster-node-token
  CLUSTER_NODE_EXPECT: "3"
  # The same list for all: each leaves itself out.
  CLUSTER_NODE_PEER: >-
    cluster-node-1=tcp://cluster-node-1:9654 cluster-node-2=tcp://cluster-node-2:9654 cluster-node-3=tcp://cluster-node-3:9654

services:
  consul:
    <<: *container
    image: ${CONSUL_IMAGE:-consul:1.8.7}
    user: "100:1000"
    init: true
    entrypoint: [/start.sh]
    command: [agent, -config-file=/etc/consul/server.json, -config-file=/run/secrets/consul-acl.json]
    volumes:
      - consul-data:/consul/data
      - ./consul/server.json:/etc/consul/server.json:ro
      - ./consul/start.sh:/start.sh:ro
    secrets: [consul-acl.json]
    healthcheck:
      <<: *often
      # Without a token this lists no services, but it fails while there is no leader.
      test: [CMD, consul, catalog, services]
      timeout: 5s
      retries: 3
      start_period: 20s

  redis:
    <<: *container
    image: ${REDIS_IMAGE:-redis:7.0-bookworm}
    user: "999:999"
    entrypoint: [redis-server]
    # gone-runner requires this of a lock store: acknowledged writes are on disk, and no key is evicted.
    command:
      [--dir, /data, --appendonly, "yes", --appendfsync, always, --save, "", --maxmemory, 128mb,
       --maxmemory-policy, noeviction, --aclfile, /run/secrets/redis-users.acl]
    volumes: ["redis-data:/data"]
    secrets: [redis-users.acl]
    healthcheck:
      <<: *often
      # No login needed: a request for a password shows that Redis is up.
      test: [CMD-SHELL, "redis-cli ping | grep -q NOAUTH"]
      timeout: 5s
      retries: 3
      start_period: 20s

  demo-1:
    <<: *demo
    environment: &demo-environment
      RECEPTION_AGENT_BACKEND: consul://consul:8500?token-file=/run/secrets/consul-token
      RECEPTION_AGENT_ID: demo-1
      RECEPTION_AGENT_ADDRESS: demo-1
      DEMO_NAME: demo-1
    volumes: ["demo-1-data:/var/lib/demo"]
    ports: ["127.0.0.1:${DEMO_1_PORT:-8081}:8080"]

  demo-2:
    <<: *demo
    environment:
      <<: *demo-environment
      RECEPTION_AGENT_ID: demo-2
      RECEPTION_AGENT_ADDRESS: demo-2
      DEMO_NAME: demo-2
    volumes: ["demo-2-data:/var/lib/demo"]
    ports: ["127.0.0.1:${DEMO_2_PORT:-8082}:8080"]

  demo-3:
    <<: *demo
    environment:
      <<: *demo-environment
      RECEPTION_AGENT_ID: demo-3
      RECEPTION_AGENT_ADDRESS: demo-3
      DEMO_NAME: demo-3
    volumes: ["demo-3-data:/var/lib/demo"]
    ports: ["127.0.0.1:${DEMO_3_PORT:-8083}:8080"]

  reception-agent:
    <<: *daemon
    image: muster/reception-agent:${MUSTER_TAG:-latest}
    pull_policy: never
    environment:
      RECEPTION_AGENT_BACKEND: consul://consul:8500?token-file=/run/secrets/consul-token
      RECEPTION_AGENT_CONFIG: /etc/muster/reception-agent.toml
      # To admit an application, give it this secret. It sends `Authorization: Bearer TOKEN`, also to read lists.
      RECEPTION_AGENT_API_TOKEN_FILE: /run/secrets/reception-agent-token
    depends_on:
      consul: { condition: service_healthy }
      spawn-proxy: { condition: service_healthy }
    volumes:
      - ./reception-agent.toml:/etc/muster/reception-agent.toml:ro
      - reception-agent-data:/var/lib/reception-agent
      - services:/var/lib/services
    secrets: [consul-token, reception-agent-token, spawn-proxy-token]
    ports: ["127.0.0.1:${RECEPTION_AGENT_PORT:-7130}:7130"]

  keyrouter:
    <<: *daemon
    image: muster/keyrouter:${MUSTER_TAG:-latest}
    pull_policy: never
    environment:
      KEYROUTER_WATCH: "true"
      KEYROUTER_HOLD_EMPTY: "true"
      KEYROUTER_API_TOKEN_FILE: /run/secrets/keyrouter-token
    depends_on:
      reception-agent: { condition: service_healthy }
    volumes: ["services:/var/lib/services:ro"]
    secrets: [keyrouter-token]
    ports: ["127.0.0.1:${KEYROUTER_PORT:-8080}:8080"]

  spawn-proxy:
    <<: *daemon
    image: muster/spawn-proxy:${MUSTER_TAG:-latest}
    pull_policy: never
    mem_limit: 512m
    environment:
      SPAWN_PROXY_CHECK_URL: /info
      # The demos register one by one. A later one serves once this page shows that it has the same data as the first.
      SPAWN_PROXY_HEALTH_CHECK_STATE_URL: /dump
      # A node that hangs is noticed before clients time out, so that they are sent to another node when they try again.
      SPAWN_PROXY_HEALTH_CHECK_TIMEOUT: 2s
      SPAWN_PROXY_TIMEOUT: 5s
      # How long a client waits for the response to a write, before it gets 504.
      SPAWN_PROXY_UPDATES_TIMEOUT: 10s
      SPAWN_PROXY_UPDATES_STATUS_URL: http://127.0.0.1:${SPAWN_PROXY_API_PORT:-7118}
      SPAWN_PROXY_API_TOKEN_FILE: /run/secrets/spawn-proxy-token
    volumes: ["spawn-proxy-data:/var/lib/spawn-proxy"]
    secrets: [spawn-proxy-token]
    ports:
      - "127.0.0.1:${SPAWN_PROXY_PORT:-7117}:7117"
      - "127.0.0.1:${SPAWN_PROXY_API_PORT:-7118}:7118"

  gone-runner-1:
    <<: *gone-runner
    hostname: gone-runner-1
    environment:
      <<: *gone-runner-environment
      GONE_RUNNER_ADVERTISE: tcp://gone-runner-1:7141
    ports: ["127.0.0.1:${GONE_RUNNER_1_PORT:-7141}:7140"]

  gone-runner-2:
    <<: *gone-runner
    hostname: gone-runner-2
    environment:
      <<: *gone-runner-environment
      GONE_RUNNER_ADVERTISE: tcp://gone-runner-2:7141
    ports: ["127.0.0.1:${GONE_RUNNER_2_PORT:-7142}:7140"]

  cluster-node-1:
    <<: *cluster-node
    environment:
      <<: *cluster-node-environment
      CLUSTER_NODE_NAME: cluster-node-1
    volumes: ["cluster-node-1-data:/var/lib/cluster-node"]
    ports: ["127.0.0.1:${CLUSTER_NODE_1_PORT:-9481}:9480"]

  cluster-node-2:
    <<: *cluster-node
    environment:
      <<: *cluster-node-environment
      CLUSTER_NODE_NAME: cluster-node-2
    volumes: ["cluster-node-2-data:/var/lib/cluster-node"]
    ports: ["127.0.0.1:${CLUSTER_NODE_2_PORT:-9482}:9480"]

  cluster-node-3:
    <<: *cluster-node
    environment:
      <<: *cluster-node-environment
      CLUSTER_NODE_NAME: cluster-node-3
    volumes: ["cluster-node-3-data:/var/lib/cluster-node"]
    ports: ["127.0.0.1:${CLUSTER_NODE_3_PORT:-9483}:9480"]

networks:
  muster: {}

volumes:
  consul-data: {}
  redis-data: {}
  demo-1-data: {}
  demo-2-data: {}
  demo-3-data: {}
  reception-agent-data: {}
  # services.toml: written by reception-agent, read by keyrouter.
  services: {}
  # The update log, and changes made through the API.
  spawn-proxy-data: {}
  # Changes to the peers made through the API.
  cluster-node-1-data: {}
  cluster-node-2-data: {}
  cluster-node-3-data: {}
  # The output of the gone-runners' job.
  job: {}

secrets:
  consul-acl.json: { file: "${MUSTER_SECRETS:-./secrets}/consul-acl.json" }
  consul-token: { file: "${MUSTER_SECRETS:-./secrets}/consul-token" }
  redis-users.acl: { file: "${MUSTER_SECRETS:-./secrets}/redis-users.acl" }
  redis-password: { file: "${MUSTER_SECRETS:-./secrets}/redis-password" }
  spawn-proxy-token: { file: "${MUSTER_SECRETS:-./secrets}/spawn-proxy-token" }
  keyrouter-token: { file: "${MUSTER_SECRETS:-./secrets}/keyrouter-token" }
  reception-agent-token: { file: "${MUSTER_SECRETS:-./secrets}/reception-agent-token" }
  gone-runner-token: { file: "${MUSTER_SECRETS:-./secrets}/gone-runner-token" }
  gone-key: { file: "${MUSTER_SECRETS:-./secrets}/gone-key" }
  cluster-secret: { file: "${MUSTER_SECRETS:-./secrets}/cluster-secret" }
  cluster-node-token: { file: "${MUSTER_SECRETS:-./secrets}/cluster-node-token" }
