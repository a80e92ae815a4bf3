# An unchanged WebDAV server under three standby-runners, with etcd and HAProxy. See docs/guide/compose.md.
# It stands alone, without docker-compose.yml. In production, each runner and each etcd has a machine of its own.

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

x-runner: &runner
  <<: *container
  image: muster/standby-files:${MUSTER_TAG:-latest}
  pull_policy: never
  user: "0:0"
  # The guard kills a runner that is frozen, which it could not do to PID 1.
  init: true
  devices: [/dev/fuse]
  # systemd/standby-runner@.service says what each is for. The service gets none of them.
  cap_add: [SYS_ADMIN, CHOWN, DAC_OVERRIDE, FOWNER, FSETID, SETUID, SETGID, KILL, SYS_PTRACE, MKNOD, SETFCAP, NET_ADMIN]
  # Docker's AppArmor profile forbids all mounts.
  security_opt: ["no-new-privileges:true", "apparmor:unconfined"]
  # A primary drains its clients, stops the service and syncs its disk.
  stop_grace_period: 2m
  secrets: [standby-secret]
  depends_on: [etcd-1, etcd-2, etcd-3]

x-etcd: &etcd
  <<: *container
  image: muster/etcd
  pull_policy: never
  user: etcd
  # It asks for no password, so it publishes no port.
  environment:
    ETCD_DATA_DIR: /var/lib/etcd/data
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_INITIAL_CLUSTER: etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
    # Short, so that the lease outlasts the loss of etcd's leader.
    ETCD_ELECTION_TIMEOUT: "500"
    # Each renewal of the lease adds a revision, and a full etcd stops the service.
    ETCD_AUTO_COMPACTION_RETENTION: 1h

services:
  files-1:
    <<: *runner
    build:
      context: standby
      args: {MUSTER_TAG: "${MUSTER_TAG:-latest}", BASE: "${MUSTER_BASE:-debian:bookworm-slim}"}
    environment: {STANDBY_RUNNER_ADVERTISE: "files-1:7160"}
    volumes: ["files-1:/var/lib/standby-runner"]
  files-2:
    <<: *runner
    environment: {STANDBY_RUNNER_ADVERTISE: "files-2:7160"}
    volumes: ["files-2:/var/lib/standby-runner"]
  files-3:
    <<: *runner
    environment: {STANDBY_RUNNER_ADVERTISE: "files-3:7160"}
    volumes: ["files-3:/var/lib/standby-runner"]

  etcd-1:
    <<: *etcd
    build:
      context: etcd
      args: {BASE: "${ETCD_BASE:-debian:bookworm-slim}"}
    command: --name etcd-1 --advertise-client-urls http://etcd-1:2379 --initial-advertise-peer-urls http://etcd-1:2380
    volumes: ["etcd-1:/var/lib/etcd"]
  etcd-2:
    <<: *etcd
    command: --name etcd-2 --advertise-client-urls http://etcd-2:2379 --initial-advertise-peer-urls http://etcd-2:2380
    volumes: ["etcd-2:/var/lib/etcd"]
  etcd-3:
    <<: *etcd
    command: --name etcd-3 --advertise-client-urls http://etcd-3:2379 --initial-advertise-peer-urls http://etcd-3:2380
    volumes: ["etcd-3:/var/lib/etcd"]

  haproxy:
    <<: *container
    image: ${HAPROXY_IMAGE:-haproxy:2.6}
    user: "10001:10001"
    command: [-f, /etc/standby.cfg]
    init: true
    volumes: ["./haproxy/standby.cfg:/etc/standby.cfg:ro"]
    # The service asks for no password, so only this host may reach it.
    ports: ["127.0.0.1:${FILES_PORT:-8000}:8000"]
    depends_on: [files-1, files-2, files-3]

secrets:
  standby-secret:
    file: ${MUSTER_SECRETS:-./secrets}/standby-secret

volumes:
  files-1: {}
  files-2: {}
  files-3: {}
  etcd-1: {}
  etcd-2: {}
  etcd-3: {}
