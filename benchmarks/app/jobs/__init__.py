"""Benchmarks of jobs and workers."""
