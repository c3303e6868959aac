"""Random and hostile entries in the outbox of a PostgreSQL journal."""
