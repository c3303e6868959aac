"""Writing and reading the structured log."""
