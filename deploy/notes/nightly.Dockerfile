FROM python:3-slim
# gone-runner needs libzmq5, and the job needs curl.
RUN apt-get update && apt-get install -y --no-install-recommends libzmq5 curl && rm -rf /var/lib/apt/lists/*
COPY --from=localhost/muster/gone-runner /usr/local/bin/gone-runner /usr/local/bin/
