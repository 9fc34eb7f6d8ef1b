"""Queues and stores that stand in for real ones: in a program's tests, and in a replay."""
