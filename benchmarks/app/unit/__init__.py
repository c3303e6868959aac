"""The unit of a live service: one command, its reaction with one effect, and its row in a read model."""
