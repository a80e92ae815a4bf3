# A job that runs once each night. It goes through the proxy, so that all copies get its changes.
services:
  nightly:
    build: { context: ., dockerfile: nightly.Dockerfile }
    restart: unless-stopped
    init: true
    command: gone-runner run --id tidy --lock file:/locks --schedule '0 3 * * *' -- curl -fsS -X POST http://proxy:7117/tidy
    volumes: ["locks:/locks"]

volumes: { locks: {} }
