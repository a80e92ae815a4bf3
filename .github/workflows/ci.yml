# Every step that checks or builds is one of our scripts, so you can repeat it on your own machine.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  # Advisories appear without a commit.
  schedule:
    - cron: "17 5 * * 1"

permissions:
  contents: read

jobs:
  check:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      # scripts/test --ci fetches Kubernetes' API server with it.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: sudo modprobe --all fuse loop xfs btrfs
      # The tests take their servers from Debian, so they run in a container. They start more containers beside it,
      # which mount their files. So it shares the runner's engine, network and processes, and has the sources and Rust
      # at paths that the engine sees too.
      - name: The checks and scripts/test --ci
        run: |
          docker run --rm --privileged --network host --pid host --workdir "$PWD" \
            --volume "$PWD:$PWD" --volume /tmp:/tmp --volume /dev:/dev \
            --volume /var/run/docker.sock:/var/run/docker.sock \
            --volume "$(command -v micromamba):/usr/local/bin/micromamba:ro" \
            --env RUSTUP_HOME=/tmp/rustup --env CARGO_HOME=/tmp/cargo \
            rust:1.100-trixie bash -ec '
              cp -a /usr/local/rustup /usr/local/cargo /tmp
              git config --global safe.directory "$PWD"
              apt-get update
              apt-get install -y --no-install-recommends docker-cli docker-buildx docker-compose
              bash .ci/run'

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
      - run: scripts/advisories

  manual:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
      - run: scripts/manual
      - uses: actions/upload-artifact@v7
        with:
          name: manual
          path: target/manual/site

  packages:
    if: github.ref_type == 'tag'
    needs: [check, advisories]
    strategy:
      matrix:
        suite: [bookworm, trixie]
        architecture: [amd64, arm64]
    runs-on: ${{ matrix.architecture == 'arm64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 120
    # A package depends on the libraries of the Debian that builds it: bookworm is 12, and trixie is 13.
    container: rust:1.100-${{ matrix.suite }}
    steps:
      - uses: actions/checkout@v7
      - run: scripts/release "$GITHUB_REF_NAME"
      - name: The package installs, and its programs start
        run: |
          apt-get update
          apt-get install -y ./target/dist/muster_*.deb
          for program in $(dpkg --listfiles muster | grep '^/usr/bin/.'); do "$program" --version; done
      - name: The archive's programs start
        if: matrix.suite == 'bookworm'
        run: |
          mkdir unpacked
          tar -xf target/dist/muster_*.tar.gz -C unpacked --strip-components=1
          for program in unpacked/bin/*; do "$program" --version; done
      - uses: actions/upload-artifact@v7
        with:
          name: release-${{ matrix.suite }}-${{ matrix.architecture }}
          path: target/dist

  publish:
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: release-*
      - run: cat release-*/SHA256SUMS >SHA256SUMS
      - run: >-
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file release-bookworm-amd64/NOTES.md
          release-*/muster_*.deb release-*/muster_*.tar.gz SHA256SUMS
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
