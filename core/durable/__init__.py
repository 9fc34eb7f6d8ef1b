"""The rules and stored state of durable functions, from steps to sagas. See docs/internals/durable.md."""
