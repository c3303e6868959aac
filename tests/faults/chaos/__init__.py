"""Services that run in real processes, which a supervisor kills and restarts."""
