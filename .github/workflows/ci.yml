# Runs .ci/run for each pull request, on the oldest and the newest supported Python.
# This workflow has not run on GitHub yet, and the whole suite has run only on Python 3.11.
name: ci
on:
  pull_request:
  workflow_dispatch:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true
jobs:
  tests:
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.15"]
    runs-on: ubuntu-latest
    container:
      image: python:${{ matrix.python }}-bookworm  # the tests take their servers from Debian 12's packages
      options: --init
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0  # the upgrade tests run earlier releases
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2  # for MySQL
        with:
          init-shell: none
      - run: .ci/run
        env:
          PYTHON: /usr/local/bin/python3
