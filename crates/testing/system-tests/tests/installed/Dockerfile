# A machine as users have it: systemd, a Docker engine, and services from Debian's packages.
ARG BASE
FROM $BASE
# The file of Redis's package stays, since a test installs it again. Debian 13 has Docker's client in a package of its own.
RUN apt-get update \
    && apt-get install -y --no-install-recommends systemd systemd-sysv dbus iproute2 iptables procps libzmq5 \
        docker.io docker-compose etcd-server redis-server busybox-static python3 dnsmasq restic rclone \
    && { command -v docker || apt-get install -y --no-install-recommends docker-cli; } \
    && cd /root && apt-get download redis-server \
    && rm -rf /var/lib/apt/lists/* /usr/sbin/policy-rc.d
# A container's crash loses no cached write, and a member of etcd must not wait for the other tests' use of the disk.
RUN echo DefaultEnvironment=ETCD_UNSAFE_NO_FSYNC=true >>/etc/systemd/system.conf
# The masked units would act on the host's kernel or terminals. Each test starts the others when it needs them.
RUN systemctl mask getty.target console-getty.service systemd-logind.service systemd-binfmt.service \
        systemd-modules-load.service systemd-sysctl.service systemd-pstore.service systemd-random-seed.service \
        proc-sys-fs-binfmt_misc.automount sys-kernel-config.mount sys-kernel-debug.mount sys-kernel-tracing.mount \
        dev-hugepages.mount apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer e2scrub_reap.service fstrim.timer \
    && systemctl disable docker.service docker.socket containerd.service etcd.service redis-server.service dnsmasq.service
