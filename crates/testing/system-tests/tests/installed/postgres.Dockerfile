# A machine with PostgreSQL 15 from Debian 12 and PostgreSQL 17 from Debian 13. Only the older one has a cluster.
FROM muster/installed-test
RUN mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' | grep -v security | head -n 1) \
    && printf 'deb %s %s main\n' "$mirror" bookworm "$mirror" trixie >/etc/apt/sources.list.d/both.list \
    && apt-get update \
    && export DEBIAN_FRONTEND=noninteractive \
    && apt-get install -y --no-install-recommends postgresql-15 postgresql-17 \
    && { pg_dropcluster 17 main || true; } \
    && { test -d /etc/postgresql/15/main || pg_createcluster 15 main; } \
    && rm -rf /var/lib/apt/lists/*
