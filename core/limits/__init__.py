"""Concurrency limits, rate limits and tenant fairness; see docs/internals/limits.md."""
