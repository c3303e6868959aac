"""The worker, which claims jobs and calls their handlers."""
