"""Anything at all, where bytes or arguments come in: every answer is sound, or an error that says what is wrong."""
