"""The actors' base class, mailboxes, directory and I/O threads."""
