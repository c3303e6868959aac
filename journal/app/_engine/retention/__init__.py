"""Deleting finished jobs and their records.

scans      finds the jobs and direct calls that have expired, a batch at a time
expiry     decides what goes with each of them, and which tombstones they leave
attention  checks whether a worker or an operator still has to act on an effect
key_reuse  applies `forget_after` at once to an ID or key that is used again
"""
