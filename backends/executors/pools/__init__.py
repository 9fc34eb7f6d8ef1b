"""The node's side of a pool: its worker processes, and the jobs that each of them holds."""
