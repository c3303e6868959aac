"""A club with timers and a compensation, which is killed at each commit."""
