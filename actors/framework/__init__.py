"""What all actors are built on: their base class, mailboxes, directory and I/O threads."""
