"""Runs every short history of a subscription, with a backup at each point and a restore at the end."""
