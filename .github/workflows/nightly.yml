name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  # Overrides rust-toolchain.toml, because warnings are errors and each release of Rust adds lints.
  # Raise it in all workflows, together with the fixes.
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  nightly:
    # The tests need etcdctl 3.4, which later releases of Ubuntu do not have.
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        part: [full, sim, consensus, models, faults, conformance, drills, planted, fuzz, upgrade, snapshots,
          following, backup, clients, patroni, kubernetes, chart, image, packages, guided, console,
          monitoring, etcd-common, etcd-e2e, robustness, apiserver, guides, space, power, large, release,
          bench, deps, arm64]
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade part builds earlier releases from the history.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component rustfmt,clippy
      - run: sudo --preserve-env=RUSTUP_TOOLCHAIN env "PATH=$PATH" "HOME=$HOME" .ci/nightly ${{ matrix.part }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: inputs-that-fail
          path: target/fuzz/failures
          if-no-files-found: ignore
