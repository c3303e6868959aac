"""Processes that append, consume, read, rewind and forget events at once, through kills and a failover."""
