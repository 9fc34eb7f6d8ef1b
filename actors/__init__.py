"""The actors of a node: built on pykka, with our own bounded mailboxes and supervision."""
