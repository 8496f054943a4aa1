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
  table:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.read.outputs.parts }}
    steps:
      - uses: actions/checkout@v7
      - id: read
        run: echo "parts=$(grep -o '^[a-z][^ ]*' .ci/parts.txt | jq -cnR '[inputs]')" >>"$GITHUB_OUTPUT"

  nightly:
    needs: table
    # The tests need etcdctl 3.4, which later releases of Ubuntu do not have.
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.table.outputs.parts) }}
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade part builds earlier releases from the history.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component rustfmt,clippy
      # Patroni and some members run as other users, who must reach the checkout.
      - run: chmod o+x "$HOME"
      - run: sudo --preserve-env=RUSTUP_TOOLCHAIN env "PATH=$PATH" "HOME=$HOME" .ci/nightly ${{ matrix.part }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: inputs-that-fail
          path: target/fuzz/failures
          if-no-files-found: ignore
