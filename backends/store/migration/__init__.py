"""Migration of a store from an older format to the current one. Only `callboard migrate` loads this.

`run.py` sequences the steps. `jobs.py` converts old jobs, and `entries.py` converts all other data to key-value
entries. The other modules read and write. See docs/internals/decisions/format.md.
"""
