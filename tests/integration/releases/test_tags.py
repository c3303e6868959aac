"""A tag covers the events that version 0.7 has stored."""

from collections.abc import Callable

import pytest

import journal
from tests.support import cli
from tests.support.migration import OtherVersion
from tests.support.usernames import SERVICE, check_taken, register

pytestmark = pytest.mark.needs("git history")

OLD_SERVICE = """
import msgspec

class Registered(msgspec.Struct, tag=True):
    name: str

class SignedUp(msgspec.Struct, tag=True):
    login: str

class Shipped(msgspec.Struct, tag=True):
    parcel: int

def register(tx, name):
    tx.append("user-3", Registered(name))

app = journal.App(location, operation=Registered | SignedUp | Shipped)
j = app.journal
j.append("user-1", Registered("Appended"), op_id="1")
j.append("user-2", SignedUp("Upcast"), op_id="1")
j.execute(register, "Executed", key="1")
j.import_events([{"stream": "user-4", "op_id": "1", "at": "2020-01-01T00:00:00Z", "operation": Registered("Imported")}])
j.append("parcels", Shipped(7), op_id="1")
app.close()

app = journal.App(location, operation=Registered | SignedUp | Shipped)
app.handler(name="preview")(lambda event: None).submit(Registered("Submitted"), id="1")
app.recover()
app.close()
"""
OLD_ENQUEUER = """
import psycopg
with journal.open(location, operation=Registered, readonly=True) as j, psycopg.connect(server) as connection:
    j.enqueue(connection, "user-5", Registered("Enqueued"), op_id="1")
"""


def test_names_from_before_the_migration_are_taken(
    old_version: OtherVersion, new_journal_location: Callable[[], str], request: pytest.FixtureRequest
) -> None:
    location = new_journal_location()
    names = ["appended", "upcast", "executed", "imported"]
    old_version.run(f"location = {location!r}")
    old_version.run(OLD_SERVICE)
    if location.startswith("postgresql://"):
        old_version.run(f"server = {request.getfixturevalue('postgres_server')!r}")
        old_version.run(OLD_ENQUEUER)
        names.append("enqueued")

    assert cli.run("store", "migrate", location).exit_code == 0

    with journal.open(location, **SERVICE) as j:
        j.execute(register, "6", "submitted", key="6")  # The input of a job is no event.
        j.drain()
        for name in names:
            check_taken(j, name)
