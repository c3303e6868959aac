"""A consumer behind very many waiting events."""
