"""Executors, which run a pool's jobs in worker processes, usually forked by a fork server."""
