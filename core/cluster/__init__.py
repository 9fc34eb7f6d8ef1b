"""Cluster logic: leader election, and validation of messages between nodes."""
