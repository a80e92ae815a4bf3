# Stands in for the public image when that cannot be pulled: Debian's consul, the same user and folder.
ARG BASE=debian:bookworm-slim
FROM ${BASE}
RUN groupadd -g 1000 consul && useradd -r -g consul -u 100 -d /consul consul \
    && install -d -o consul -g consul /consul /consul/data
COPY consul /usr/local/bin/
USER consul
VOLUME /consul/data
EXPOSE 8500
ENTRYPOINT ["consul"]
