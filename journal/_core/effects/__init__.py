"""Effects and steps."""
