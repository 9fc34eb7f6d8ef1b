# Runs .ci/run for each pull request.
# This workflow has not run on GitHub yet.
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
    runs-on: ubuntu-latest
    container:
      image: python:3.14-bookworm  # the tests take their servers from Debian 12's packages
      options: --init
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0  # the upgrade tests run earlier releases
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v4  # for the HTTP API's TypeScript client
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2  # for MySQL
        with:
          init-shell: none
      - run: .ci/run
        env:
          PYTHON: /usr/local/bin/python3
