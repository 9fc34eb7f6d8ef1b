"""What the leader decides: who gets which jobs, and whose session is over."""
