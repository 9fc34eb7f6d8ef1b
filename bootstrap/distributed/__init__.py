"""The cluster API for programs: coordination on each backend, and a queue with an embedded node."""
