"""Benchmarks of the event journal."""
