"""I/O implementations, with one file or folder per technology."""
