name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      # As root, because it installs packages and makes network namespaces.
      - run: sudo env "PATH=$PATH" "HOME=$HOME" .ci/run
