name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        part: [sim, consensus, models, faults, drills, planted, fuzz, upgrade, snapshots, backup,
          clients, patroni, kubernetes, chart, packages, console, monitoring, etcd-common, etcd-e2e,
          space, release, bench, deps]
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade part builds earlier releases from the history.
          fetch-depth: 0
      - if: contains(fromJSON('["kubernetes", "chart", "monitoring", "backup"]'), matrix.part)
        uses: mamba-org/setup-micromamba@v2
      - run: sudo env "PATH=$PATH" "HOME=$HOME" .ci/nightly ${{ matrix.part }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: inputs-that-fail
          path: target/fuzz/failures
          if-no-files-found: ignore
