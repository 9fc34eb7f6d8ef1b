"""Parsing of user input, and formatting of text for display."""
