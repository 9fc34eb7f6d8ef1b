"""The start and end of worker processes, which a fork server forks or the node spawns."""
