# The images of the daemons, one target each, from prebuilt programs. scripts/images builds programs and images.
# Each is in a folder that has the layout of the image. COPY ends each target: the other layers stay cached, and
# scripts/images finds the end by it.
ARG BASE=debian:bookworm-slim

FROM ${BASE} AS base
# State directories: writable by any user, since compose runs them as the owner of the secrets.
RUN install -d -m 1777 /var/lib/cluster-node /var/lib/demo /var/lib/job /var/lib/reception-agent /var/lib/services \
    /var/lib/spawn-proxy /var/lib/web
STOPSIGNAL SIGTERM

FROM base AS zmq
RUN apt-get update \
    && apt-get install -y --no-install-recommends libzmq5 \
    && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/log/* /usr/share/doc/* /usr/share/man/*

FROM base AS keyrouter
ENV KEYROUTER_SERVICES=/var/lib/services/services.toml KEYROUTER_ADDRESS=:8080
EXPOSE 8080
HEALTHCHECK --interval=10s --timeout=6s --start-period=10s --retries=3 CMD ["keyrouter", "healthcheck"]
ENTRYPOINT ["keyrouter"]
USER 10001:10001
COPY keyrouter /

FROM base AS spawn-proxy
ENV SPAWN_PROXY_DATA_DIR=/var/lib/spawn-proxy SPAWN_PROXY_API_HOST=0.0.0.0
EXPOSE 7117 7118
VOLUME /var/lib/spawn-proxy
HEALTHCHECK --interval=10s --timeout=6s --start-period=10s --retries=3 CMD ["spawn-proxy", "healthcheck"]
ENTRYPOINT ["spawn-proxy"]
USER 10001:10001
COPY spawn-proxy /

FROM base AS reception-agent
ENV RECEPTION_AGENT_DATA_DIR=/var/lib/reception-agent RECEPTION_AGENT_API=:7130
EXPOSE 7130
VOLUME /var/lib/reception-agent
HEALTHCHECK --interval=10s --timeout=6s --start-period=10s --retries=3 CMD ["reception-agent", "healthcheck"]
ENTRYPOINT ["reception-agent"]
CMD ["serve"]
USER 10001:10001
COPY reception-agent /

FROM base AS demo
ENV DEMO_ADDRESS=:8080 DEMO_DATA=/var/lib/demo/values
EXPOSE 8080
HEALTHCHECK --interval=10s --timeout=6s --start-period=10s --retries=3 CMD ["demo", "healthcheck"]
ENTRYPOINT ["demo"]
USER 10001:10001
# Includes reception-agent and spawn-proxy, which can register the demo and wrap it.
COPY demo reception-agent spawn-proxy /

# It mounts, so it stays root. standby/Dockerfile copies the program from here into the image of a service.
FROM base AS standby-runner
ENTRYPOINT ["standby-runner"]
COPY standby-runner /

FROM zmq AS gone-runner
ENV GONE_RUNNER_API=:7140
EXPOSE 7140 7141
HEALTHCHECK --interval=10s --timeout=6s --start-period=10s --retries=3 CMD ["gone-runner", "healthcheck"]
ENTRYPOINT ["gone-runner"]
USER 10001:10001
COPY gone-runner /

FROM zmq AS cluster-node
ENV CLUSTER_NODE_API=:9480 CLUSTER_NODE_DATA_DIR=/var/lib/cluster-node
EXPOSE 9480 9654
VOLUME /var/lib/cluster-node
HEALTHCHECK --interval=10s --timeout=6s --start-period=10s --retries=3 CMD ["cluster-node", "healthcheck"]
ENTRYPOINT ["cluster-node"]
USER 10001:10001
COPY cluster-node /
