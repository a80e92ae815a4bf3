# shellcheck shell=bash
# shellcheck disable=SC2154  # the variables are those of scripts/package
# Sourced by scripts/package: turns $tree into the Debian package.

# Prints the package's path.
make_debian_package() {
    local version package doc=$tree/usr/share/doc/muster
    install -D -m 644 deploy/debian/lintian-overrides "$tree/usr/share/lintian/overrides/muster"

    # To apt, a later build is a newer version, also between two releases. So is a build for a later Debian.
    version=$(workspace_version)-$(distribution)+$(date -u +%Y%m%d%H%M%S)
    printf 'muster (%s) unstable; urgency=medium\n\n  * changelog.gz has the changes.\n\n -- %s  %s\n' "$version" \
        "$(sed -n 's/^Maintainer: //p' deploy/debian/control)" "$(date -R)" >"$out/changelog"
    gzip -9n <"$out/changelog" >"$doc/changelog.Debian.gz"

    mkdir "$tree/DEBIAN"
    install -t "$tree/DEBIAN" deploy/debian/{preinst,postinst,prerm,postrm}
    sed -i -e "s/^daemons=''/daemons='${included[*]}'/" -e "s/^left_out=''/left_out='${left_out[*]}'/" "$tree"/DEBIAN/*
    (cd "$tree" && find usr -type f -exec md5sum {} +) >"$tree/DEBIAN/md5sums"
    chmod -R u=rwX,go=rX "$tree"

    # dpkg's tools look for debian/control.
    cd deploy || exit
    dpkg-shlibdeps -T"$out/substvars" "$tree"/usr/bin/*
    dpkg-gencontrol -l"$out/changelog" -T"$out/substvars" -V"muster:Daemons=${included[*]}" -f"$out/files" -P"$tree"
    # Renamed into place once it is complete.
    dpkg-deb --root-owner-group --build "$tree" "$out/unfinished" >&2
    package=$out/muster_${version}_$(dpkg-deb --field "$out/unfinished" Architecture).deb
    mv "$out/unfinished" "$package"
    echo "$package"
}
