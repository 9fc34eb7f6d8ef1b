"""Store queries for programs and commands: results, wait reasons and backlogs."""
