# A daemon's image with consul-template in it, for docker-compose.stack.yml. scripts/images builds both.
ARG CONSUL_TEMPLATE_IMAGE=hashicorp/consul-template:0.41
ARG TAG=latest

FROM ${CONSUL_TEMPLATE_IMAGE} AS engine

FROM muster/keyrouter:${TAG} AS keyrouter
COPY --from=engine /bin/consul-template /usr/local/bin/

FROM muster/spawn-proxy:${TAG} AS spawn-proxy
COPY --from=engine /bin/consul-template /usr/local/bin/
# The clone command runs in this container, and that of the demo needs curl.
USER root
RUN apt-get update \
    && apt-get install -y --no-install-recommends curl \
    && rm -rf /var/lib/apt/lists/* /var/cache/apt/* /var/log/*
USER 10001:10001
