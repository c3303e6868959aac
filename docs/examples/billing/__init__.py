"""A subscription service with renewals and dunning."""
