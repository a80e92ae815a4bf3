# shellcheck shell=bash
# shellcheck disable=SC2154  # the variables are those of scripts/package
# Sourced by scripts/package: packs $tree/usr as an archive that is unpacked into /usr/local.

# Prints the archive's path.
make_archive() {
    local name plain=$out/plain
    name=muster_$(workspace_version)_linux_$architecture

    rm -rf "$plain"
    mkdir -m 755 "$plain"
    cp -a "$tree/usr" "$plain/$name"
    sed -i 's|^\(Exec[A-Za-z]*=-\?\)/usr/bin/|\1/usr/local/bin/|' "$plain/$name"/lib/systemd/system/*
    # Below /usr/local, zsh looks only here.
    mv "$plain/$name"/share/zsh/{vendor-completions,site-functions}

    # Renamed into place once it is complete.
    tar --create --directory "$plain" --sort name --owner 0 --group 0 --numeric-owner "$name" |
        gzip -n >"$plain/unfinished"
    mv "$plain/unfinished" "$out/$name.tar.gz"
    rm -rf "$plain"
    echo "$out/$name.tar.gz"
}
