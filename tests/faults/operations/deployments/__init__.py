"""Deployments of ordinary code changes, judged by the provider, the states and the read model."""
