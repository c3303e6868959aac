"""Random handlers, which check that a job never acts on two paths."""
