"""A random drill of restores and failovers, judged by what the provider has delivered."""
