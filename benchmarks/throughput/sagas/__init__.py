"""Sagas of three instant steps, and the search for those that are unfinished."""
