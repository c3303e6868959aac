"""`App`: durable handlers, effects and steps, and the workers that run them. `Journal` works without this package.

Start with `application`, which has `App`, and `handlers`, which has `Handler` and `Job`. `decorators` wraps effects and
steps, and `context` runs their calls in the current job.

    _engine      the rules by which jobs run, without I/O or threads
    worker       claims jobs, and calls their handlers
    read_models  keeps SQL tables up to date with the events
"""

from typing import TYPE_CHECKING

from journal._support.imports import import_late

# `journal.admin` imports only the engine. After that, `journal.app` exists without its public module.
# Type checkers must not see `__getattr__`, or they would accept any misspelled name.
if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        if name != "read_models":
            raise AttributeError(f"module 'journal.app' has no attribute {name!r}")
        return import_late("journal.app.read_models")
