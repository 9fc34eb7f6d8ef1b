# The tests for macOS and Windows on real machines. THIS WORKFLOW WAS NEVER RUN: the project has had no such machine.
# `make release-check` runs the same tests under Wine, and on a Linux that imitates macOS.
name: laptops
on: workflow_dispatch
permissions:
  contents: read
jobs:
  tests:
    strategy:
      fail-fast: false
      matrix:
        system: [macos-latest, windows-latest]
        python: ["3.14", "3.15"]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: ${{ matrix.python }}
      - run: python -m pip install ".[web,reload]" aiosqlite fastapi httpx pytest pytest-timeout "sqlalchemy[asyncio]"
      - run: >-
          python -m pytest --noconftest tests/portable
          tests/integration/executors/test_executor_ends.py tests/integration/executors/test_executor_results.py
