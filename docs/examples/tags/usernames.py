"""A username belongs to one user at a time, whatever its case."""

from msgspec import Struct

from journal import Refused, Tag, Transaction


class Registered(Struct, tag=True):
    user: str
    name: str


class Released(Struct, tag=True):
    name: str


Event = Registered | Released

by_name: Tag[Event] = Tag(
    "username", Event, lambda event: event.name.casefold()
)
TAGS = [by_name]


def owner_of(tx: Transaction, name: str) -> str | None:
    # A read takes its value as given, so normalize it as the tag does.
    latest = tx.read(by_name(name.casefold()), limit=1, backwards=True)
    if latest and isinstance(latest[0].data, Registered):
        return latest[0].data.user
    return None


def register(tx: Transaction, user: str, name: str) -> None:
    if owner_of(tx, name) is not None:
        raise Refused("the name is taken")
    tx.append(f"user-{user}", Registered(user, name))


def rename(tx: Transaction, user: str, old: str, new: str) -> None:
    if owner_of(tx, old) != user:
        raise Refused("the user does not have that name")
    tx.append(f"user-{user}", Released(old))
    register(tx, user, new)  # If this is refused, the old name is kept.
