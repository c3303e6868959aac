"""Random histories of a consumer that fails, and of an operator who repairs it."""
