"""The inside of a worker process: the loop of each executor, its slots and its output."""
