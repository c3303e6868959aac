"""Enumerates the answers of a provider that can refuse a charge which it has already made."""
