"""The way of jobs and cron entries from a program into the store."""
