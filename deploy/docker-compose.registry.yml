# Three copies of an unchanged container registry behind spawn-proxy. See docs/guide/will-my-service-work.md.
# It stands alone, without docker-compose.yml. REGISTRY_SECRET is any long random text.

x-container: &container
  restart: unless-stopped
  read_only: true
  tmpfs: ["/tmp:size=16m,mode=1777"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: 512m
  pids_limit: 256
  cpus: 1.0
  stop_grace_period: 30s

x-copy: &copy
  <<: *container
  image: ${REGISTRY_IMAGE:-registry:2.8}
  # The image's data directory belongs to root.
  user: "0:0"
  environment:
    # It signs the addresses of uploads. Without it, a copy generates one at each start and forgets its open uploads.
    REGISTRY_HTTP_SECRET: ${REGISTRY_SECRET:?give the copies a secret}

services:
  spawn-proxy:
    <<: *container
    image: muster/spawn-proxy:${MUSTER_TAG:-latest}
    pull_policy: never
    user: "10001:10001"
    command: [--profile, registry, --node, "copy-1:5000", --node, "copy-2:5000", --node, "copy-3:5000"]
    environment:
      # The API has no token here, so only the container itself may reach it.
      SPAWN_PROXY_API_HOST: 127.0.0.1
    healthcheck:
      interval: ${MUSTER_HEALTH_INTERVAL:-5s}
    depends_on: [copy-1, copy-2, copy-3]
    volumes: ["spawn-proxy:/var/lib/spawn-proxy"]
    # The registry asks for no password, so only this host may reach it.
    ports: ["127.0.0.1:${REGISTRY_PORT:-5000}:7117"]

  copy-1:
    <<: *copy
    volumes: ["copy-1:/var/lib/registry"]
  copy-2:
    <<: *copy
    volumes: ["copy-2:/var/lib/registry"]
  copy-3:
    <<: *copy
    volumes: ["copy-3:/var/lib/registry"]

volumes:
  spawn-proxy: {}
  copy-1: {}
  copy-2: {}
  copy-3: {}
