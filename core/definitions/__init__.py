"""Job definitions: their arguments, options and hooks."""
