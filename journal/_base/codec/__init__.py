"""Encoding of keys and application values.

This package does no I/O.
"""
