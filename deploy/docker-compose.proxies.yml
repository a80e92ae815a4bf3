# Three spawn-proxies behind HAProxy, which share a log in three Redis with three Sentinels: any one of these nine may die.
# In addition to docker-compose.yml:
#
#   FILES=deploy/docker-compose.yml:deploy/docker-compose.proxies.yml scripts/compose up -d
#
# Clients connect to HAProxy on port 7100. reception-agent updates the first proxy's nodes; the others read them from Redis.

x-log: &log
  # A write counts once a replica has it. That takes a third Redis: after a failover, the new master needs a replica too.
  SPAWN_PROXY_LOG: "redis://${MUSTER_LOG_NET:-10.213.0}.21,${MUSTER_LOG_NET:-10.213.0}.22,${MUSTER_LOG_NET:-10.213.0}.23\
    ?sentinel=log&replicas=1&password-file=/run/secrets/redis-password&stream=demo"
  # Well below Redis's --maxmemory: a node that is unavailable for long is parked before Redis is full and refuses all
  # writes.
  SPAWN_PROXY_MAX_PENDING_BYTES: 32MiB
  SPAWN_PROXY_UPDATES_RETAIN_BYTES: 8MiB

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
  logging:
    driver: json-file
    options: { max-size: "10m", max-file: "3" }

x-redis: &redis
  <<: *container
  image: ${REDIS_IMAGE:-redis:7.0-bookworm}
  user: "999:999"
  entrypoint: [bash, /replicated.sh, server, "${MUSTER_LOG_NET:-10.213.0}.11"]
  # A log requires this of Redis: acknowledged writes are on disk, and no key is evicted.
  command:
    [--appendonly, "yes", --appendfsync, always, --save, "", --maxmemory, 128mb, --maxmemory-policy, noeviction,
     --repl-diskless-sync-delay, "0"]
  secrets: [redis-users.acl, redis-peer-password]
  healthcheck: &answers
    interval: ${MUSTER_HEALTH_INTERVAL:-5s}
    # No login needed: a request for a password shows that Redis is up.
    test: [CMD-SHELL, "redis-cli ping | grep -q NOAUTH"]
    timeout: 5s
    retries: 3
    start_period: 20s

x-sentinel: &sentinel
  <<: *redis
  entrypoint: [bash, /replicated.sh, sentinel, "${MUSTER_LOG_NET:-10.213.0}.11"]
  command: []
  # A Sentinel asks the master for its replicas only every ten seconds, so they should be there the first time.
  depends_on:
    log-redis-1: { condition: service_healthy }
    log-redis-2: { condition: service_healthy }
    log-redis-3: { condition: service_healthy }
  healthcheck:
    <<: *answers
    test: [CMD-SHELL, "redis-cli -p 26379 ping | grep -q NOAUTH"]

x-proxy: &proxy
  <<: *container
  image: muster/spawn-proxy:${MUSTER_TAG:-latest}
  pull_policy: never
  user: ${MUSTER_USER:?run scripts/secrets first}
  mem_limit: 512m
  networks: [muster, log]
  healthcheck:
    interval: ${MUSTER_HEALTH_INTERVAL:-5s}
  depends_on:
    # It shares its nodes with the proxies that start later.
    spawn-proxy: { condition: service_healthy }
  environment:
    <<: *log
    SPAWN_PROXY_CHECK_URL: /info
    SPAWN_PROXY_HEALTH_CHECK_STATE_URL: /dump
    SPAWN_PROXY_HEALTH_CHECK_TIMEOUT: 2s
    SPAWN_PROXY_TIMEOUT: 5s
    SPAWN_PROXY_UPDATES_TIMEOUT: 10s
    SPAWN_PROXY_API_TOKEN_FILE: /run/secrets/spawn-proxy-token
  secrets: [spawn-proxy-token, redis-password]

services:
  spawn-proxy:
    environment: *log
    networks: [muster, log]
    depends_on:
      sentinel-1: { condition: service_healthy }
      sentinel-2: { condition: service_healthy }
      sentinel-3: { condition: service_healthy }
    secrets: [redis-password]

  spawn-proxy-2:
    <<: *proxy
    volumes: ["spawn-proxy-2-data:/var/lib/spawn-proxy"]

  spawn-proxy-3:
    <<: *proxy
    volumes: ["spawn-proxy-3-data:/var/lib/spawn-proxy"]

  log-redis-1:
    <<: *redis
    networks: { log: { ipv4_address: "${MUSTER_LOG_NET:-10.213.0}.11" } }
    volumes: ["log-redis-1-data:/data", "./redis/replicated.sh:/replicated.sh:ro"]

  log-redis-2:
    <<: *redis
    networks: { log: { ipv4_address: "${MUSTER_LOG_NET:-10.213.0}.12" } }
    volumes: ["log-redis-2-data:/data", "./redis/replicated.sh:/replicated.sh:ro"]

  log-redis-3:
    <<: *redis
    networks: { log: { ipv4_address: "${MUSTER_LOG_NET:-10.213.0}.13" } }
    volumes: ["log-redis-3-data:/data", "./redis/replicated.sh:/replicated.sh:ro"]

  sentinel-1:
    <<: *sentinel
    networks: { log: { ipv4_address: "${MUSTER_LOG_NET:-10.213.0}.21" } }
    volumes: ["sentinel-1-data:/data", "./redis/replicated.sh:/replicated.sh:ro"]

  sentinel-2:
    <<: *sentinel
    networks: { log: { ipv4_address: "${MUSTER_LOG_NET:-10.213.0}.22" } }
    volumes: ["sentinel-2-data:/data", "./redis/replicated.sh:/replicated.sh:ro"]

  sentinel-3:
    <<: *sentinel
    networks: { log: { ipv4_address: "${MUSTER_LOG_NET:-10.213.0}.23" } }
    volumes: ["sentinel-3-data:/data", "./redis/replicated.sh:/replicated.sh:ro"]

  haproxy:
    <<: *container
    image: ${HAPROXY_IMAGE:-haproxy:2.6}
    user: "99:99"
    entrypoint: [haproxy]
    command: [-W, -db, -f, /etc/haproxy.cfg]
    networks: [muster]
    volumes: ["./haproxy/haproxy.cfg:/etc/haproxy.cfg:ro"]
    ports: ["127.0.0.1:${HAPROXY_PORT:-7100}:7117"]

networks:
  # Fixed addresses: Docker forgets the name of a dead container, and a Sentinel that waits for DNS starts no failover.
  log:
    internal: true
    ipam:
      # The proxies get theirs from the upper half, so that none takes the address of a Redis that is down.
      config: [{ subnet: "${MUSTER_LOG_NET:-10.213.0}.0/24", ip_range: "${MUSTER_LOG_NET:-10.213.0}.128/25" }]

volumes:
  spawn-proxy-2-data: {}
  spawn-proxy-3-data: {}
  log-redis-1-data: {}
  log-redis-2-data: {}
  log-redis-3-data: {}
  sentinel-1-data: {}
  sentinel-2-data: {}
  sentinel-3-data: {}

secrets:
  redis-peer-password: { file: "${MUSTER_SECRETS:-./secrets}/redis-peer-password" }
