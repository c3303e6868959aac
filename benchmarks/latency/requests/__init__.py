"""A whole request: one command, its effect in a consumer, and its row in a read model."""
