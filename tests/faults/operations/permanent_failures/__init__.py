"""Enumerates the histories of a charge whose retry can fail permanently although an earlier attempt has succeeded."""
