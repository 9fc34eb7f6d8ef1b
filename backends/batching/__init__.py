"""The threads and tasks that run the functions of `@callboard.batched`."""
