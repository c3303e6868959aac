"""Services with a mirror, whose processes are killed and whose journal is deleted."""
