"""Cron expressions, and the decision which of their ticks fire."""
