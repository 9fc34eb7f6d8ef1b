"""Cron lines, and which of their ticks fire."""
