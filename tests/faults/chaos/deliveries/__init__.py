"""The service of `tests/faults/crash`, killed at random moments instead of at each crash point.

These campaigns share the checks of that folder, and therefore use its providers, which keep their records in files.
"""
