"""Which tests run when: before a commit, in CI, and before a release. See tests/README.md."""
