"""`journal status`."""
