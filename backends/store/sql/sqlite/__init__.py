"""The job store on a SQLite file."""
