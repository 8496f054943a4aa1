name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

env:
  # Overrides rust-toolchain.toml, because warnings are errors and each release of Rust adds lints.
  # Raise it in all workflows, together with the fixes.
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  run:
    # The tests need etcdctl 3.4, which later releases of Ubuntu do not have.
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component rustfmt,clippy
      # As root, because it installs packages and makes network namespaces.
      - run: sudo --preserve-env=RUSTUP_TOOLCHAIN env "PATH=$PATH" "HOME=$HOME" .ci/run
