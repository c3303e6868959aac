"""Faults of real processes and files, at chosen points.

These tests kill or suspend a process at each step, commit, file operation or source line of a call. They also race
processes against each other, fill the disk and flip bytes in the data file.

After recovery, every acknowledged write must be there, batches must be whole, and sequences must have no gaps. No
effect may have been duplicated, lost or run without a durable intent (`support/state.py`). A damaged file may raise an
error, but must never return wrong data.
"""
