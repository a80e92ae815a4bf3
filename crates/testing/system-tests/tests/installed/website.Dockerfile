# A machine with nginx. The files of its package and of a module stay, so that a test can offer them to apt.
FROM muster/installed-test
RUN apt-get update \
    && apt-get install -y --no-install-recommends nginx curl openssl apt-utils ca-certificates cron tzdata \
    && mkdir /root/packages && cd /root/packages && apt-get download nginx libnginx-mod-http-headers-more-filter \
    && rm -rf /var/lib/apt/lists/* /etc/apt/sources.list /etc/apt/sources.list.d/*
