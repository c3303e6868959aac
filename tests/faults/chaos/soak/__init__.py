"""Processes that append, recover and read at full speed while they are killed and suspended."""
