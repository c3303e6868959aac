"""`recover` and a live consumer against an earlier version."""
