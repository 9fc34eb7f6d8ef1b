"""The parts of a Worker, which move one pool's jobs and outcomes between the store and the executor."""
