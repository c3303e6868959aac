"""The unit of a live service: one command, its effect in a consumer, and its row in a read model."""
