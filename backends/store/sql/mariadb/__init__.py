"""The job store on MariaDB and MySQL. `flavor.py` and the statements in `../mysql/` have the differences."""
