"""Patches of Python and of libraries, and inspection of frames, tasks and the heap. Check it for each new Python."""
