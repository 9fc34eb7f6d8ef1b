"""Between nodes: who leads, and which messages are let in."""
