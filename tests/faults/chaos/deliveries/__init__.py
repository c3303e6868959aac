"""The service of the crash tests, killed at random moments instead of at each crash point."""
