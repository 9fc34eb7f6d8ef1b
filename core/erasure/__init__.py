"""Erasure of all that the store holds of one customer. See docs/internals/storage.md."""
