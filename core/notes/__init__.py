"""What few jobs need, composed of notes: a file for each feature, the same on all stores. See docs/internals/notes.md."""
