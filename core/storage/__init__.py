"""Rules that all stores share: ordering, time, retention and encryption."""
