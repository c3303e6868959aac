"""Deleting finished jobs and their records.

retention     finds the jobs and direct calls that have expired, a batch at a time
expiry        decides what goes with each of them, and which tombstones they leave
key_reuse     applies `forget_after` at once to an ID or key that is used again
"""
