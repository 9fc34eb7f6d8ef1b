# Runs each step of `make weekly` on a machine of its own, and records those that pass as refs/passed/STEP.
# This workflow has not run on GitHub yet.
name: weekly
on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  step:
    strategy:
      fail-fast: false
      matrix:
        step: [
          matrix-0, matrix-1, matrix-2, matrix-3, matrix-4, matrix-5, matrix-6, matrix-7,
          faults, more-seeds, day, apps, lowest-ci, lowest-slow
        ]
    runs-on: ubuntu-latest
    container:
      image: python:3.14-bookworm  # the tests take their servers from Debian 12's packages
      options: --init
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0  # the upgrade tests run earlier releases
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2  # for MySQL and other Pythons
        with:
          init-shell: none
      - uses: actions/setup-node@v4  # for the HTTP API's TypeScript client
        with:
          node-version: 26
      - run: .ci/run weekly ARGS=${{ matrix.step }}
      - run: git rev-parse refs/passed/${{ matrix.step }} >/tmp/${{ matrix.step }}
      - uses: actions/upload-artifact@v4
        with: {name: "${{ matrix.step }}", path: "/tmp/${{ matrix.step }}", retention-days: 1}
  record:  # a job of its own, so that no test runs with the right to write
    needs: step
    if: ${{ !cancelled() }}
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: {path: /tmp/passed, merge-multiple: true}
      - run: |
          for file in /tmp/passed/*; do
            [ ! -f "$file" ] || git push --force origin "$GITHUB_SHA:refs/passed/${file##*/}"
          done
