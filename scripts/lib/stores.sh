# shellcheck shell=bash
# shellcheck disable=SC2154  # $target is common.sh's
# Sourced after common.sh: stores in other versions than this Debian's, side by side, without installing them.
# shellcheck source=scripts/lib/debian.sh
source "$root/scripts/lib/debian.sh"

# What each is made of: the suite, the program's name and its file, and the packages with the libraries that it needs.
declare -A stores=(
    [redis-6.0]="bullseye redis-server usr/bin/redis-check-rdb redis-tools libc6 libgcc-s1 libstdc++6 libatomic1 libjemalloc2 liblzf1 libhiredis0.14 liblua5.1-0 lua-cjson lua-bitop libssl1.1 libsystemd0 liblz4-1 libzstd1 liblzma5 libgcrypt20 libgpg-error0 zlib1g"
    [redis-8.0]="trixie redis-server usr/bin/redis-check-rdb redis-tools libc6 libgcc-s1 libstdc++6 libatomic1 libjemalloc2 liblzf1 libssl3t64 libsystemd0 libcap2 libzstd1 zlib1g"
    [valkey-8.1]="trixie redis-server usr/bin/valkey-check-rdb valkey-tools libc6 libgcc-s1 libstdc++6 libatomic1 libjemalloc2 liblzf1 libssl3t64 libsystemd0 libcap2 libzstd1 zlib1g"
    [etcd-3.5]="trixie etcd usr/bin/etcd etcd-server libc6"
    [zookeeper-3.9]="trixie - usr/share/java/zookeeper.jar libzookeeper-java libnetty-java libslf4j-java libsnappy-java libsnappy-jni libsnappy1v5 libdropwizard-metrics-java libjackson2-core-java libjackson2-databind-java libjackson2-annotations-java libcommons-io-java libcommons-cli-java"
)

# need_store NAME: leaves $target/tools/NAME/bin for PATH, with the program under its usual name; of ZooKeeper, $target/tools/NAME/usr/share/java.
need_store() {
    local name=$1 suite program file folder=$target/tools/$1
    read -r suite program file _ <<<"${stores[$name]}"
    [ -e "$folder/$file" ] && return
    # shellcheck disable=SC2046  # words
    unpack_from "$suite" "$folder" $(cut -d' ' -f4- <<<"${stores[$name]}") || {
        rm -rf "$folder"
        say "$name could not be fetched"
        return 1
    }
    if [ "$program" = - ]; then
        python3 scripts/soak.d/own_libraries.py "$folder/$file"
        return
    fi
    mkdir -p "$folder/bin" "$folder/program"
    # The program chooses its role by the name that it is called by.
    ln -s "../$file" "$folder/program/$program"
    # Run it with its own C library: this system's may differ.
    cat >"$folder/bin/$program" <<EOF
#!/bin/sh
at=\$(dirname "\$(dirname "\$(readlink -f "\$0")")")
libraries=\$(find "\$at" -name '*.so.*' -printf '%h\n' | sort -u | paste -sd:)
exec "\$(find "\$at" -name 'ld-linux-*' ! -type d | head -n 1)" --library-path "\$libraries" "\$at/program/$program" "\$@"
EOF
    chmod +x "$folder/bin/$program"
}
