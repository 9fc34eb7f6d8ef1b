"""The `store` cluster on a database server: the shared part, and the specifics of PostgreSQL and MariaDB."""
