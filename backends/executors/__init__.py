"""Executors, which run a pool's jobs in worker processes ("children"), usually forked by a fork server ("template")."""
