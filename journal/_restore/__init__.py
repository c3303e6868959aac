"""Finding out what a restore has lost, and confirming it."""
