"""The LMDB store, with its file format, locks, backups, verification and mirror.

This package does file I/O, and starts a subprocess to verify a file. No other package imports `lmdb`.
"""
