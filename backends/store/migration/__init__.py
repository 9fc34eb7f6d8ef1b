"""Carries a store of an older format over into today's. Only `callboard migrate` loads this.

`run.py` has the order of the steps. `jobs.py` decides what an old job becomes, and `entries.py` which notes all else
becomes; the other modules read and write. See docs/internals/decisions/format.md.
"""
