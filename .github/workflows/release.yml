# Tests a version's tag, and builds its sdist, wheel and manual as artifacts of the run. It publishes nothing.
# This workflow has not run on GitHub yet; the tests run its `make dist` and `make site`.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  release:
    runs-on: ubuntu-latest
    container:
      image: debian:12  # the tests take their servers from its packages
      options: --init
    timeout-minutes: 60
    steps:
      - run: >-
          apt-get update && apt-get install -y --no-install-recommends
          ca-certificates chromium chromium-driver ffmpeg fonts-inter git make procps python3 python3-venv
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make dist
      - name: The tag, the package and the changelog name one version
        if: github.ref_type == 'tag'
        run: |
          version="${GITHUB_REF_NAME#v}"
          test -f "dist/callboard-$version.tar.gz" || { echo "bootstrap/config/version.py does not say $version"; exit 1; }
          grep -qF "## [$version]" CHANGELOG.md || { echo "CHANGELOG.md has no heading for $version"; exit 1; }
      - run: make check test TIER='commit or ci'
      - run: .venv/bin/pytest tests/integration/docs/test_docs_tutorial.py tests/integration/docs/test_docs_search.py
      - run: make site
      - uses: actions/upload-artifact@v4
        with: {name: dist, path: dist, if-no-files-found: error}
      - uses: actions/upload-artifact@v4
        with: {name: site, path: build/site, if-no-files-found: error}
