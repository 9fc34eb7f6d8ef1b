"""Durable execution within a worker process: steps, sleeps, events, child jobs, streams and entity state."""
