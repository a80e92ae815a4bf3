# shellcheck shell=bash
# shellcheck disable=SC2154  # $target is common.sh's
# Sourced after common.sh: builds the programs of the last release, from which tests upgrade.

# Version 0.6.0. crates/testing/testkit/src/binary.rs and scripts/test.d/last_release.py name it too.
last_release=afc4d275
upgraded_programs=(cluster-node gone-runner keyrouter reception-agent spawn-proxy standby-runner)

# need_last_release: leaves the programs in $target/releases/COMMIT, unless they are there, or the sources lack that commit.
need_last_release() {
    local folder=$target/releases/$last_release is_built=true
    ! has_last_release "$folder" || return 0
    git cat-file -e "$last_release^{commit}" 2>/dev/null || return 0

    say "building the programs of the last release (a few minutes, once)"
    rm -rf "$folder"
    mkdir -p "$folder/source"
    git archive "$last_release" | tar -x -C "$folder/source" && build_last_release "$folder" || is_built=false
    rm -rf "$folder/source" "$folder/build"
    "$is_built"
}

has_last_release() {
    local name
    for name in "${upgraded_programs[@]}"; do
        [ -x "$1/$name" ] || return 1
    done
}

# Both trees share one build directory, so that a crate of other people is compiled once if both have the same version.
# Our own crates have the same names in both, and cargo would take one for the other; with a wrapper, it keeps them
# apart. The example turns on the features that the tests use, as in build_as_tests_do.
build_last_release() {
    CARGO_BUILD_BUILD_DIR=$target RUSTC_WORKSPACE_WRAPPER=$(command -v env) \
        cargo build --locked --quiet --manifest-path "$1/source/Cargo.toml" --target-dir "$1/build" \
        --workspace "${upgraded_programs[@]/#/--bin=}" --example lookup_rate &&
        mv "${upgraded_programs[@]/#/$1/build/debug/}" "$1"
}
