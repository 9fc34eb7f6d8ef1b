"""Migration of a store from an older format, or to another store. Only `callboard migrate` and `copy` load this.

`run.py` sequences the steps. `jobs.py` converts old jobs, and `entries.py` converts all other data to key-value
entries. The other modules read and write. See docs/internals/storage.md.

`copying.py` sequences a copy. Both commands write the batches of `records.py`.
"""
