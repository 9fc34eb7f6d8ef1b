"""What a program writes: jobs, their arguments, options and hooks."""
