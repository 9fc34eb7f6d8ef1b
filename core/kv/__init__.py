"""The store's key-value entries: their types, operations and rules. See docs/internals/storage.md.

An entry has a kind, an id and a version. It also belongs to an ordered list (`list_name`), at a position (`position`).
"""
