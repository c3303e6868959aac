"""A service that keeps usernames unique with a tag, and other releases that store names in the same journal."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

import pytest
from msgspec import Struct

from journal import Journal, Refused, Tag, Transaction
from tests.support.threads import BackgroundCall


class Registered(Struct, tag=True):
    name: str


class Reserved(Struct, tag=True):
    name: str


class SignedUp(Struct, tag=True):
    """The predecessor of `Registered`."""

    login: str


def name_of(event: Registered | Reserved) -> str:
    return event.name.casefold()


EVENTS = Registered | Reserved
UPCAST = {"SignedUp": lambda old: Registered(old["login"])}
by_name: Tag[Registered | Reserved] = Tag("username", EVENTS, name_of)
SERVICE: dict[str, Any] = {"events": EVENTS, "upcast": UPCAST, "tags": [by_name]}


def register(tx: Transaction, user: str, name: str) -> None:
    if tx.read(by_name(name.casefold()), limit=1):
        raise Refused("taken")
    tx.append(f"user-{user}", Registered(name))


def check_taken(j: Journal, name: str) -> None:
    with pytest.raises(Refused, match="taken"):
        j.execute(register, "latecomer", name, key=f"latecomer-{name}")


class Release(NamedTuple):
    """The options with which a release opens the journal, and the event that it stores for a name."""

    options: dict[str, Any]
    event: Callable[[str], Any]


def registered_as_json(name: str) -> dict[str, str]:
    return {"type": "Registered", "name": name}


RELEASES = {
    "same release": Release(SERVICE, Registered),
    "no tag": Release(SERVICE | {"tags": []}, Registered),
    "no types": Release({}, registered_as_json),
    "tag with another name": Release(SERVICE | {"tags": [Tag("login", EVENTS, name_of)]}, Registered),
    "tag with fewer classes": Release(SERVICE | {"tags": [Tag("username", Registered, name_of)]}, Reserved),
    "fewer classes and no others": Release(
        {"events": Registered, "tags": [Tag("username", Registered, name_of)]}, Registered
    ),
    "old class": Release({"events": SignedUp}, SignedUp),
    "old class in the tag": Release(
        {"events": SignedUp, "tags": [Tag("username", SignedUp, lambda event: event.login.casefold())]}, SignedUp
    ),
    "old class beside the tag": Release({"events": EVENTS | SignedUp, "tags": [by_name]}, SignedUp),
    "dict beside the tag": Release(SERVICE | {"events": EVENTS | dict[str, Any]}, registered_as_json),
}


def store(tx: Transaction, stream: str, data: Any) -> None:
    tx.append(stream, data)


def write(j: Journal, method: str, stream: str, data: Any) -> None:
    """Store an event with one of the `WRITE_METHODS`."""
    match method:
        case "append":
            j.append(stream, data, op_id="1")
        case "append_all":
            j.append_all(stream, [("1", data)])
        case "append_across":
            j.append_across([(stream, "1", data)])
        case "execute":
            j.execute(store, stream, data, key=stream)
        case "import_events":
            j.store.import_events([{"stream": stream, "op_id": "1", "at": "2020-01-01T00:00:00Z", "data": data}])


WRITE_METHODS = ("append", "append_all", "append_across", "execute", "import_events")


class Shipped(Struct, tag=True):
    name: int


@dataclass
class Packed:
    name: str


OTHER_SERVICES = {
    "struct": Release({"events": Shipped}, lambda name: Shipped(len(name))),
    "dataclass": Release({"events": Packed | Shipped}, Packed),
    "plain JSON": Release({}, lambda name: {"type": "Paid", "name": name}),
    "tag of its own": Release(
        {"events": Packed | Shipped, "tags": [Tag("recipient", Packed, lambda event: event.name)]}, Packed
    ),
}


@dataclass
class Joined:
    name: str


class Kinded(Struct, tag="Registered", tag_field="kind"):
    name: str


def _tagging(events: Any, event: Callable[[str], Any], covered: Any) -> Release:
    tag = Tag("username", covered, lambda data: data["name"] if isinstance(data, dict) else data.name)
    return Release({"events": events, "tags": [tag]}, event)


CASE_SENSITIVE = {
    "tagged struct": _tagging(EVENTS, Registered, EVENTS),
    "plain class in a union": _tagging(Joined | Packed, Joined, Joined),
    "sole plain class": _tagging(Joined, Joined, Joined),
    "name in another field": _tagging(Kinded, Kinded, Kinded),
    "tagged dict": _tagging(dict[str, Any], registered_as_json, dict),
}
"""Releases that tag "Bob" as it is."""


def lowercasing(key: str | None) -> dict[str, Any]:
    """Return the options of a release that lowercases the names of the events with a stored name."""
    return SERVICE | {"upcast": {key: lambda old: Registered(old["name"].lower())}}


class Dispatched(Struct, tag=True):
    """The successor of `Shipped`."""

    name: int


BEFORE_RENAME = SERVICE | {"events": EVENTS | Shipped}
AFTER_RENAME = SERVICE | {
    "events": EVENTS | Dispatched,
    "upcast": UPCAST | {"Shipped": lambda old: Dispatched(old["name"])},
}
ALL_RELEASES = RELEASES | OTHER_SERVICES | CASE_SENSITIVE | {"before the rename": Release(BEFORE_RENAME, Registered)}

rivals: list[Callable[[], object]] = []
runs: list[str] = []


def register_slowly(tx: Transaction, user: str, name: str) -> None:
    """Let the `rivals` write after the command has found that the name is free. Add the name to `runs`."""
    runs.append(name)
    register(tx, user, name)
    while rivals:
        BackgroundCall(rivals.pop(0)).result()
