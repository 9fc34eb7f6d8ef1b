"""Workflows: jobs that depend on other jobs. See docs/internals/durable.md."""
