"""The write path of jobs and cron entries, from a program to the store."""
