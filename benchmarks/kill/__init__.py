"""What a provider counts after a service was killed during a charge and restarted."""
