name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # .ci/run needs root on Debian.
      image: python:3.15-bookworm
      # The tests create mount and network namespaces, and wait until orphaned processes are reaped.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          # `make compatibility` reads the previous release from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Let root use the runner's checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: bash .ci/run --without-bare

  bare:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: python:3.15-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Let root use the runner's checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update -qq && apt-get install -y -qq --no-install-recommends make
      - run: bash .ci/bare

  containers:
    # This job needs the runner's Docker engine, so it does not run in a container.
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - run: make containers
