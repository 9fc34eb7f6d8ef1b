"""Limits by key and fair shares: docs/internals/limits.md."""
