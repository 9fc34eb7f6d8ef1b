"""The leader's decisions: job assignment and session expiry."""
