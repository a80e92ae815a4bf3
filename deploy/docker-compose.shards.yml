# keyrouter and three groups, each a spawn-proxy with two copies of the demo store. See docs/guide/sharding.md.
# It stands alone, without docker-compose.yml. SERVICES_DIR is a directory with services.toml that everybody may read.

x-container: &container
  user: "10001:10001"
  restart: unless-stopped
  read_only: true
  tmpfs: ["/tmp:size=16m,mode=1777"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: 512m
  pids_limit: 256
  cpus: 1.0
  stop_grace_period: 30s
  healthcheck:
    interval: ${MUSTER_HEALTH_INTERVAL:-5s}

x-proxy: &proxy
  <<: *container
  image: muster/spawn-proxy:${MUSTER_TAG:-latest}
  pull_policy: never
  environment:
    # The API has no token here, so only the container itself may reach it.
    SPAWN_PROXY_API_HOST: 127.0.0.1

x-node: &node
  <<: *container
  image: muster/demo:${MUSTER_TAG:-latest}
  pull_policy: never

services:
  keyrouter:
    <<: *container
    image: muster/keyrouter:${MUSTER_TAG:-latest}
    pull_policy: never
    command: [--watch]
    # The directory, because a mounted file would not follow a rename.
    volumes: ["${SERVICES_DIR:?name the directory of services.toml}:/var/lib/services:ro"]
    ports: ["127.0.0.1:${KEYROUTER_PORT:-8080}:8080"]

  g1:
    <<: *proxy
    command: [--node, "g1-a:8080", --node, "g1-b:8080"]
    depends_on: [g1-a, g1-b]
    volumes: ["g1:/var/lib/spawn-proxy"]
    ports: ["127.0.0.1:${G1_PORT:-7101}:7117"]
  g1-a:
    <<: *node
    volumes: ["g1-a:/var/lib/demo"]
  g1-b:
    <<: *node
    volumes: ["g1-b:/var/lib/demo"]

  g2:
    <<: *proxy
    command: [--node, "g2-a:8080", --node, "g2-b:8080"]
    depends_on: [g2-a, g2-b]
    volumes: ["g2:/var/lib/spawn-proxy"]
    ports: ["127.0.0.1:${G2_PORT:-7102}:7117"]
  g2-a:
    <<: *node
    volumes: ["g2-a:/var/lib/demo"]
  g2-b:
    <<: *node
    volumes: ["g2-b:/var/lib/demo"]

  g3:
    <<: *proxy
    command: [--node, "g3-a:8080", --node, "g3-b:8080"]
    depends_on: [g3-a, g3-b]
    volumes: ["g3:/var/lib/spawn-proxy"]
    ports: ["127.0.0.1:${G3_PORT:-7103}:7117"]
  g3-a:
    <<: *node
    volumes: ["g3-a:/var/lib/demo"]
  g3-b:
    <<: *node
    volumes: ["g3-b:/var/lib/demo"]

volumes:
  g1: {}
  g1-a: {}
  g1-b: {}
  g2: {}
  g2-a: {}
  g2-b: {}
  g3: {}
  g3-a: {}
  g3-b: {}
