"""A small shop that charges cards and sends mail."""
