"""Inspecting, repairing and shrinking a journal."""
