services:
  db:
    image: programs
    command: [redis-server, --requirepass, secret, --appendonly, "yes", --appendfsync, always, --dir, /data]
    restart: always
    ports: ["6379:6379"]
    volumes: ["data:/data"]
  beat:
    image: programs
    command: [sh, /given/beat.sh]
    restart: always
    depends_on: [db]
    volumes: ["/beats:/beats", "/given:/given:ro"]
  migration:
    image: programs
    command: [sh, -c, "exit 0"]
volumes:
  data:
