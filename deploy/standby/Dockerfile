# How to add standby-runner to the image of a service, for docker-compose.standby.yml.
ARG BASE=debian:bookworm-slim
ARG MUSTER_TAG=latest

# This stands for your service's own image: Debian's nginx as a WebDAV server.
FROM ${BASE} AS service
RUN apt-get update \
    && apt-get install -y --no-install-recommends nginx \
    && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/log/* /usr/share/doc/* /usr/share/man/* \
    && mkdir /srv/files
COPY nginx.conf /etc/nginx/

FROM muster/standby-runner:${MUSTER_TAG} AS runner

# The runner is one file, which needs a glibc no older than the one it was built with.
FROM service
# It takes `ip` to let the service see its clients' addresses.
RUN apt-get update \
    && apt-get install -y --no-install-recommends iproute2 \
    && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/log/* /usr/share/doc/* /usr/share/man/*
COPY --from=runner /usr/local/bin/standby-runner /usr/local/bin/
COPY standby-runner.toml /etc/
ENV STANDBY_RUNNER_CONFIG=/etc/standby-runner.toml
# The image's own user and command move into that file, because the runner needs root to mount.
USER root
# Some images choose another signal, and only this one makes the runner hand over.
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=6s --start-period=30s CMD ["standby-runner", "healthcheck"]
ENTRYPOINT ["standby-runner"]
CMD ["run"]
