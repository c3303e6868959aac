"""Read models: SQL tables that the workers keep up to date with the events."""
