# Three spawn-proxies that share a log in Redis, behind HAProxy: any of them may die. In addition to docker-compose.yml:
#
#   FILES=deploy/docker-compose.yml:deploy/docker-compose.proxies.yml scripts/compose up -d
#
# Clients connect to HAProxy on port 7100. reception-agent updates the first proxy's nodes; the others read them from Redis.

x-log: &log
  SPAWN_PROXY_LOG: redis://redis:6379?password-file=/run/secrets/redis-password&stream=demo
  # Well below Redis's --maxmemory: a node that is unavailable for long is suspended before Redis is full and refuses all
  # writes.
  SPAWN_PROXY_MAX_PENDING_BYTES: 32MiB
  SPAWN_PROXY_UPDATES_RETAIN_BYTES: 8MiB

x-proxy: &proxy
  image: muster/spawn-proxy:${MUSTER_TAG:-latest}
  user: ${MUSTER_USER:?run scripts/secrets first}
  restart: unless-stopped
  read_only: true
  tmpfs: ["/tmp:size=16m,mode=1777"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: 512m
  pids_limit: 256
  cpus: 1.0
  stop_grace_period: 30s
  networks: [muster]
  healthcheck:
    interval: ${MUSTER_HEALTH_INTERVAL:-5s}
  depends_on:
    # It shares its nodes with the proxies that start later.
    spawn-proxy: { condition: service_healthy }
  environment:
    <<: *log
    SPAWN_PROXY_ROUND_ROBIN: "true"
    SPAWN_PROXY_CHECK_SEC: 1s
    SPAWN_PROXY_CHECK_URL: /info
    SPAWN_PROXY_HEALTH_CHECK_TIMEOUT: 2s
    SPAWN_PROXY_TIMEOUT: 5s
    SPAWN_PROXY_UPDATES_TIMEOUT: 10s
    SPAWN_PROXY_API_TOKEN_FILE: /run/secrets/spawn-proxy-token
  secrets: [spawn-proxy-token, redis-password]

services:
  spawn-proxy:
    environment: *log
    depends_on:
      redis: { condition: service_healthy }
    secrets: [redis-password]

  spawn-proxy-2:
    <<: *proxy
    volumes: ["spawn-proxy-2-data:/var/lib/spawn-proxy"]

  spawn-proxy-3:
    <<: *proxy
    volumes: ["spawn-proxy-3-data:/var/lib/spawn-proxy"]

  haproxy:
    image: ${HAPROXY_IMAGE:-haproxy:2.6}
    user: "99:99"
    entrypoint: [haproxy]
    command: [-W, -db, -f, /etc/haproxy.cfg]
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
    volumes: ["./haproxy/haproxy.cfg:/etc/haproxy.cfg:ro"]
    ports: ["127.0.0.1:${HAPROXY_PORT:-7100}:7117"]

volumes:
  spawn-proxy-2-data: {}
  spawn-proxy-3-data: {}
