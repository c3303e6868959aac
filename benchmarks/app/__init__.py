"""Benchmarks of `App`: jobs, reactions and read models."""
