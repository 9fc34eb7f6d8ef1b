"""What the adapters for AI agents are built from."""
