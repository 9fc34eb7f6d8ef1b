"""Text that people type, and text that they are shown."""
