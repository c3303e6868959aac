"""What operators do to a journal."""
