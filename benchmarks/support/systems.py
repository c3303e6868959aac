"""The systems that `throughput.events` and `overview` compare, by name."""

from collections.abc import Callable

from benchmarks.support.stores import BareLMDB, JournalStore, SQLite, Store


def open_store(system: str, location: str) -> Store:
    """Open or create a system's store in a directory, or in the schema at a URL."""
    if system.startswith("eventsourcing"):
        from benchmarks.support.peer import EventSourcing, EventSourcingWithIntents

        if system.endswith("with intents"):
            return EventSourcingWithIntents(location, shares_commits=False)
        if system.endswith("with shared commits"):
            return EventSourcingWithIntents(location, shares_commits=True)
        return EventSourcing(location, functions=system.endswith("with functions"))
    classes: dict[str, Callable[[str], Store]] = {"journal": JournalStore, "SQLite": SQLite, "bare LMDB": BareLMDB}
    return classes[system](location)
