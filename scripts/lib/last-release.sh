# shellcheck shell=bash
# shellcheck disable=SC2154  # $target is common.sh's
# Sourced after common.sh: builds the standby-runner of the last release, from which a test upgrades a group.

# Version 0.6.0. bins/standby-runner/tests/it/upgrade.rs and scripts/test.d/last_release.py name it too.
last_release=afc4d275

# need_last_release: leaves the program in $target/releases/COMMIT, unless it is there, or the sources lack that commit.
need_last_release() {
    local folder=$target/releases/$last_release is_built=true
    [ ! -x "$folder/standby-runner" ] || return 0
    git cat-file -e "$last_release^{commit}" 2>/dev/null || return 0

    say "building standby-runner of the last release (a few minutes, once)"
    rm -rf "$folder"
    mkdir -p "$folder/source"
    git archive "$last_release" | tar -x -C "$folder/source" && build_last_release "$folder" || is_built=false
    rm -rf "$folder/source" "$folder/build"
    "$is_built"
}

# Both trees share one build directory, so that other people's crates are compiled once. Our own crates have the same
# names in both, and cargo would take one for the other; with a wrapper, it keeps them apart. The example turns on the
# features that the tests use, as in build_as_tests_do.
build_last_release() {
    CARGO_BUILD_BUILD_DIR=$target RUSTC_WORKSPACE_WRAPPER=$(command -v env) \
        cargo build --locked --quiet --manifest-path "$1/source/Cargo.toml" --target-dir "$1/build" \
        --workspace --bin standby-runner --example lookup_rate &&
        mv "$1/build/debug/standby-runner" "$1"
}
