"""Tags that are complete, behind and partly built, with erased, reset, compacted and enqueued events."""

import uuid
from dataclasses import dataclass

import journal
from common import *
from journal import Refused, Tag, Transaction

TEAM = uuid.UUID(int=7)
MEMBERS = 2500


@dataclass
class Registered:
    name: str


@dataclass
class Joined:
    number: int
    teams: list[uuid.UUID]


def remainder_of(event):
    if event.number == MEMBERS - 1:
        hang()
    return str(event.number % 500)


by_name = Tag("name", Registered, lambda event: event.name.casefold(), past_compacted=["trial"])
by_team = Tag("team", Joined, lambda event: event.teams, past_compacted=["trial"])
by_remainder = Tag("remainder", Joined, remainder_of, past_compacted=["trial"])


def open_with(*tags):
    return journal.open(LOCATION, events=Registered | Joined, tags=tags, **OPTIONS)


def register(tx: Transaction, stream: str, name: str) -> None:
    if tx.read(by_name(name.casefold()), limit=1):
        raise Refused("taken")
    tx.append(stream, Registered(name))


def is_taken(j, name):
    try:
        j.execute(register, f"another {name}", name, key=f"another {name}")
    except Refused:
        return True
    return False


def start():
    with open_with(by_name, by_team) as j:
        for stream, name in [("ann", "Ann"), ("zoe", "Zo\xeb"), ("erased", "Eve"), ("reset", "Ray"), ("trial", "Tom")]:
            j.execute(register, stream, name, key=name)
        j.append("members", Joined(0, [TEAM, uuid.UUID(int=8)]), op_id="0")
        assert len(list(j.read(by_team(TEAM)))) == 1
        j.admin.erase_stream("erased", **OPERATOR)
        j.store.reset("reset")
        j.store.compact("trial", j.head())

    # This writer leaves the teams behind.
    with open_with(by_name) as j:
        members = [(str(number), Joined(number, [TEAM] if number % 1000 == 0 else [])) for number in range(1, MEMBERS)]
        j.append_all("members", members)
        j.append("bob", Registered("Bob"), op_id="1")

    j = open_with(by_name, by_remainder)
    run_until_it_hangs(lambda: list(j.read(by_remainder("0"))))
    if IS_POSTGRES:
        with transaction() as connection:
            j.enqueue(connection, "olga", Registered("Olga"), op_id="1")
    kill()


def finish():
    seen = {}
    with open_with() as j:
        seen["compact_tagged"] = error_of(lambda: j.store.compact("ann", j.head()))
    with open_with(by_name, by_team, by_remainder) as j:
        j.drain()
        seen["taken"] = {name: is_taken(j, name) for name in ("ANN", "ZO\xcb", "bob", "eve", "ray", "tom", "olga", "new")}
        seen["repeated"] = [event.repeated for event in j.execute(register, "ann", "Ann", key="Ann")]
        seen["team"] = [event.data.number for event in j.read(by_team(TEAM))]
        seen["remainder"] = [event.data.number for event in j.read(by_remainder("499"), backwards=True)]
        seen["findings"] = [str(finding) for finding in j.store.verify(deep=True)]
    return seen
