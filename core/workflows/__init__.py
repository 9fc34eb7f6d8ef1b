"""Jobs that wait for others: docs/internals/workflows.md."""
