"""Monitoring: health, history, failure causes, and the reasons why jobs wait."""
