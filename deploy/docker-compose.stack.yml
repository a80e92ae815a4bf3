# Five daemons beside consul-template, around a service that you can scale. See docs/guide/stack.md.
#
#   scripts/stack up -d
#
# Each instance of `web` registers itself in Consul. consul-template renders the files of keyrouter and spawn-proxy from
# the catalog, and sends each daemon SIGHUP when its file has changed.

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
  logging:
    driver: json-file
    options: { max-size: "10m", max-file: "3" }

x-daemon: &daemon
  <<: *container
  # The names under `muster/` are not ours in any registry.
  pull_policy: never
  # The owner of the secrets.
  user: ${MUSTER_USER:?start this file with scripts/stack}
  # Reaps orphaned processes.
  init: true
  healthcheck: &often
    interval: ${MUSTER_HEALTH_INTERVAL:-5s}

x-after-consul: &after-consul
  depends_on:
    consul: { condition: service_healthy }

# A signal does not cross containers, so consul-template is in the daemon's image, and starts it.
x-templated: &templated
  <<: [*daemon, *after-consul]
  entrypoint:
    - consul-template
    - -consul-addr=consul:8500
    - -consul-token-file=/run/secrets/consul-token
    - -consul-retry-attempts=0
    - -wait=500ms:5s
    - -exec-reload-signal=SIGHUP
    - -exec-kill-signal=SIGTERM
    - -exec-kill-timeout=15s
  # While consul-template still waits for Consul, only SIGINT stops it.
  stop_signal: SIGINT

x-gone-runner: &gone-runner
  <<: [*daemon, *after-consul]
  image: muster/gone-runner:${MUSTER_TAG:-latest}
  command: [run, --, /job.sh]
  volumes:
    - job:/var/lib/job
    - ./examples/job.sh:/job.sh:ro
  secrets: [consul-token, gone-key, gone-runner-token]

x-gone-runner-environment: &gone-runner-environment
  GONE_RUNNER_ID: beat
  GONE_RUNNER_LOCK: consul://consul:8500?token-file=/run/secrets/consul-token
  GONE_RUNNER_EXPIRY: 10s
  GONE_RUNNER_LISTEN: tcp://*:7141
  GONE_RUNNER_KEY_FILE: /run/secrets/gone-key
  GONE_RUNNER_API_TOKEN_FILE: /run/secrets/gone-runner-token

x-cluster-node: &cluster-node
  <<: *daemon
  image: muster/cluster-node:${MUSTER_TAG:-latest}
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

  web:
    <<: [*daemon, *after-consul]
    image: muster/demo:${MUSTER_TAG:-latest}
    scale: 3
    # Each instance takes a directory on the shared volume, registers in Consul, and runs the service under its wrapper.
    # Its address is the host name, because an IP address may pass to another container. The drain delay lets
    # consul-template take it out of both daemons' files before it stops.
    entrypoint:
      - sh
      - -c
      - >-
        exec spawn-proxy claim --volume /var/lib/web --data /tmp/data --
        reception-agent register web --address "$$HOSTNAME" --port 8080 --tag keyrouter --tag keyrouter-names
        --drain-delay 2s --grace 25s --
        spawn-proxy beside --listen :8080 --service 127.0.0.1:8081 --data /tmp/data --secret-file /run/secrets/nodes-secret --
        demo --name "$$HOSTNAME"
    volumes: ["web-data:/var/lib/web"]
    environment:
      DEMO_ADDRESS: 127.0.0.1:8081
      DEMO_DATA: /tmp/data/values
      RECEPTION_AGENT_BACKEND: consul://consul:8500?token-file=/run/secrets/consul-token
    secrets: [consul-token, nodes-secret]

  keyrouter:
    <<: *templated
    image: muster/keyrouter-templated:${MUSTER_TAG:-latest}
    command:
      - -template=/etc/muster/services.toml.tmpl:/tmp/services.toml
      - -exec=trap '' HUP; exec keyrouter
    environment:
      KEYROUTER_SERVICES: /tmp/services.toml
      KEYROUTER_HOLD_EMPTY: "true"
      KEYROUTER_API_TOKEN_FILE: /run/secrets/keyrouter-token
    volumes: ["./services.toml.tmpl:/etc/muster/services.toml.tmpl:ro"]
    secrets: [consul-token, keyrouter-token]
    ports: ["127.0.0.1:${KEYROUTER_PORT:-8080}:8080"]

  spawn-proxy:
    <<: *templated
    image: muster/spawn-proxy-templated:${MUSTER_TAG:-latest}
    mem_limit: 512m
    command:
      - -template=/etc/muster/spawn-proxy.toml.tmpl:/tmp/spawn-proxy.toml
      - -exec=trap '' HUP; exec spawn-proxy
    environment:
      SPAWN_PROXY_CONFIG: /tmp/spawn-proxy.toml
      SPAWN_PROXY_NODES_SECRET_FILE: /run/secrets/nodes-secret
      SPAWN_PROXY_TIMEOUT: 5s
      SPAWN_PROXY_UPDATES_STATUS_URL: http://127.0.0.1:${SPAWN_PROXY_API_PORT:-7118}
      SPAWN_PROXY_API_TOKEN_FILE: /run/secrets/spawn-proxy-token
    volumes:
      - spawn-proxy-data:/var/lib/spawn-proxy
      - ./spawn-proxy.toml.tmpl:/etc/muster/spawn-proxy.toml.tmpl:ro
    secrets: [consul-token, nodes-secret, spawn-proxy-token]
    ports:
      - "127.0.0.1:${SPAWN_PROXY_PORT:-7117}:7117"
      - "127.0.0.1:${SPAWN_PROXY_API_PORT:-7118}:7118"

  reception-agent:
    <<: [*daemon, *after-consul]
    image: muster/reception-agent:${MUSTER_TAG:-latest}
    environment:
      RECEPTION_AGENT_BACKEND: consul://consul:8500?token-file=/run/secrets/consul-token
      # To admit an application, give it this secret. It sends `Authorization: Bearer TOKEN`, also to read lists.
      RECEPTION_AGENT_API_TOKEN_FILE: /run/secrets/reception-agent-token
    volumes: ["reception-agent-data:/var/lib/reception-agent"]
    secrets: [consul-token, reception-agent-token]
    ports: ["127.0.0.1:${RECEPTION_AGENT_PORT:-7130}:7130"]

  gone-runner-1:
    <<: *gone-runner
    hostname: gone-runner-1
    environment:
      <<: *gone-runner-environment
      GONE_RUNNER_ADVERTISE: tcp://gone-runner-1:7141

  gone-runner-2:
    <<: *gone-runner
    hostname: gone-runner-2
    environment:
      <<: *gone-runner-environment
      GONE_RUNNER_ADVERTISE: tcp://gone-runner-2:7141

  cluster-node-1:
    <<: *cluster-node
    environment:
      <<: *cluster-node-environment
      CLUSTER_NODE_NAME: cluster-node-1
    volumes: ["cluster-node-1-data:/var/lib/cluster-node"]

  cluster-node-2:
    <<: *cluster-node
    environment:
      <<: *cluster-node-environment
      CLUSTER_NODE_NAME: cluster-node-2
    volumes: ["cluster-node-2-data:/var/lib/cluster-node"]

  cluster-node-3:
    <<: *cluster-node
    environment:
      <<: *cluster-node-environment
      CLUSTER_NODE_NAME: cluster-node-3
    volumes: ["cluster-node-3-data:/var/lib/cluster-node"]

networks:
  muster: {}

volumes:
  consul-data: {}
  # A directory for each instance, with its data and its id.
  web-data: {}
  # The update log.
  spawn-proxy-data: {}
  reception-agent-data: {}
  cluster-node-1-data: {}
  cluster-node-2-data: {}
  cluster-node-3-data: {}
  # The output of the gone-runners' job.
  job: {}

secrets:
  consul-acl.json: { file: "${MUSTER_SECRETS:-./secrets}/consul-acl.json" }
  consul-token: { file: "${MUSTER_SECRETS:-./secrets}/consul-token" }
  nodes-secret: { file: "${MUSTER_SECRETS:-./secrets}/nodes-secret" }
  spawn-proxy-token: { file: "${MUSTER_SECRETS:-./secrets}/spawn-proxy-token" }
  keyrouter-token: { file: "${MUSTER_SECRETS:-./secrets}/keyrouter-token" }
  reception-agent-token: { file: "${MUSTER_SECRETS:-./secrets}/reception-agent-token" }
  gone-runner-token: { file: "${MUSTER_SECRETS:-./secrets}/gone-runner-token" }
  gone-key: { file: "${MUSTER_SECRETS:-./secrets}/gone-key" }
  cluster-secret: { file: "${MUSTER_SECRETS:-./secrets}/cluster-secret" }
  cluster-node-token: { file: "${MUSTER_SECRETS:-./secrets}/cluster-node-token" }
