# A daemon's image with consul-template in it. scripts/images builds one for keyrouter, and one for spawn-proxy.
ARG CONSUL_TEMPLATE_IMAGE=hashicorp/consul-template:0.41
ARG DAEMON_IMAGE=localhost/muster/spawn-proxy

FROM ${CONSUL_TEMPLATE_IMAGE} AS engine

FROM ${DAEMON_IMAGE}
COPY --from=engine /bin/consul-template /usr/local/bin/
