"""Processes write and read the same streams under faults. What each call returned is compared with the final log."""
