"""A node's decisions about the jobs that it runs."""
