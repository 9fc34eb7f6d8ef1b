"""What few jobs need, composed of notes, a file for each feature: see docs/internals/notes.md."""
