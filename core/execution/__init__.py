"""What a node decides about the jobs that it runs."""
