"""Read models: SQL tables that the workers keep up to date with the events."""

from journal.app.read_models.model import ReadModel

__all__ = ["ReadModel"]
