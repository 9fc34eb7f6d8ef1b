"""Which tests run when: `make test`, the rest of `make test-all`, and CI's part of the rest. See tests/README.md."""
