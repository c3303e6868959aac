"""Read models: SQL tables that the workers keep up to date with the events.

`projection` locks the checkpoint, applies a page of events, and commits both. `tables` reads and saves the checkpoint,
and `connections` decides whether the library may commit and close the connection.
`journal.app._engine.services.read_models` decides whether the tables may be continued or emptied.
"""

from journal.app.read_models.model import ReadModel

__all__ = ["ReadModel"]
