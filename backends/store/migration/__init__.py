"""Carries a store of an older format over into today's. Only `callboard migrate` loads this.

`run.py` has the order of the steps. Each part of the copy is a row in `sql_parts.py` and in `redis_parts.py`, and
`entries.py` makes notes of what these read. See docs/internals/decisions/format.md.
"""
