"""Runs every short history of one effect, with backups and restores."""
