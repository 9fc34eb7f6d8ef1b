"""Workflows: jobs that depend on other jobs. See docs/internals/workflows.md."""
