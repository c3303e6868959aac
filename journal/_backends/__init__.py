"""The memory, LMDB and PostgreSQL stores, and the code that verifies them and copies between them.

This package may do I/O.
"""
