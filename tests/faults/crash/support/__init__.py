"""Helpers for the crash tests: child processes, a durable fake provider, a sample service and invariant checks."""
