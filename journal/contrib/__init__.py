"""Integrations with other libraries. Each module needs its own extra.

This package may do I/O.
"""
