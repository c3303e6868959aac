"""A required tag that lists `upcast Reserved`, and a writer that lacks that upcast.

`Reserved` is also a class of the tag, so only that entry shows which of the writer's events need a build.
"""

from dataclasses import dataclass

from common import LOCATION, OPTIONS

import journal


@dataclass
class Registered:
    name: str


@dataclass
class Reserved:
    name: str


by_name = journal.Tag("name", Registered | Reserved, lambda event: event.name)
LOWERCASE = {"Reserved": lambda old: Reserved(old["name"].lower())}


def open_with(upcast):
    return journal.open(LOCATION, events=Registered | Reserved, tags=[by_name], upcast=upcast, **OPTIONS)


def append_without_upcast(event):
    with open_with({}) as j:
        j.append("users", event, op_id=event.name)


def look_up(name):
    with open_with(LOWERCASE) as j:
        head = j.head()
        found = [event.op_id for event in j.read(by_name(name))]
        return {"found": found, "needed_build": j.head() != head}


def finish():
    seen = {"stored": look_up("ann")}
    append_without_upcast(Registered("bob"))
    seen["other_class"] = look_up("bob")
    append_without_upcast(Reserved("Eve"))
    seen["upcast_class"] = look_up("eve")
    with open_with(LOWERCASE) as j:
        seen["findings"] = [str(finding) for finding in j.store.verify(deep=True)]
    return seen
