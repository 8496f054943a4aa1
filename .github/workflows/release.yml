name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

env:
  # The version with which the other workflows test.
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  dist:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
      - run: >-
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools
          --target aarch64-unknown-linux-gnu
      - name: Compare the tag with the version
        run: |
          version="$(cargo pkgid raft-kv | sed 's/.*[#@]//')"
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "the tag is $GITHUB_REF_NAME, but Cargo.toml has $version; tag the release's commit"
            exit 1
          fi
      - run: |
          sudo apt-get update
          sudo apt-get install --yes buildah qemu-user libc6-arm64-cross libgcc-s1-arm64-cross
      - run: cargo xtask dist --image --arch x86_64
      - run: cargo xtask dist --image --arch aarch64
      - uses: actions/upload-artifact@v7
        with:
          name: raft-kv-${{ github.ref_name }}
          path: target/dist
          if-no-files-found: error
