"""A tag covers the events that version 0.7 has stored, and can be shared with version 1.0.0rc1."""

from collections.abc import Callable
from pathlib import Path

import pytest

import journal
from tests.support import cli, usernames
from tests.support.migration import OtherVersion
from tests.support.usernames import (
    AFTER_RENAME,
    BEFORE_RENAME,
    CASE_SENSITIVE,
    SERVICE,
    Registered,
    by_name,
    check_taken,
    lowercasing,
    name_of,
    register,
)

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


def open_in_rc1(rc1: OtherVersion, location: str, options: str) -> None:
    """Open the journal as `j`, with an expression for the options that can use the current module `usernames`."""
    rc1.run(Path(usernames.__file__).read_text(encoding="utf-8"))
    rc1.run(f"j = journal.open({location!r}, **{options})")


def test_rc1_shares_and_verifies_a_tag_that_lists_its_upcasts(
    rc1: OtherVersion, new_journal_location: Callable[[], str]
) -> None:
    location = new_journal_location()
    with journal.open(location, **SERVICE) as j:
        j.execute(register, "1", "Ann", key="1")
        open_in_rc1(rc1, location, "SERVICE")
        rc1.run("check_taken(j, 'ann'); j.execute(register, '2', 'Bob', key='2')")
        check_taken(j, "bob")
        assert rc1.evaluate("list(map(str, j.verify(deep=True)))") == []

        for number, release in enumerate(usernames.RELEASES):
            rc1.run(f"j.close(); release = RELEASES[{release!r}]; j = journal.open({location!r}, **release.options)")
            rc1.run(f"j.append('users', release.event('Name{number}'), op_id='{number}')")
            check_taken(j, f"name{number}")

        assert list(j.verify(deep=True)) == []
    rc1.check_imports()


def test_writer_notices_the_upcast_of_a_tag_that_rc1_has_required(
    rc1: OtherVersion, new_journal_location: Callable[[], str]
) -> None:
    location = new_journal_location()
    with journal.open(location, **CASE_SENSITIVE["tagged struct"].options) as old:
        open_in_rc1(rc1, location, "lowercasing('Registered')")
        rc1.run("j.execute(register, '1', 'ann', key='1')")

        old.append("users", Registered("Bob"), op_id="1")
        rc1.run("check_taken(j, 'bob')")
        old.append("users", Registered("Eve"), op_id="2")

    with journal.open(location, **lowercasing("Registered")) as j:
        check_taken(j, "eve")


@pytest.mark.parametrize("rc1_is_newer", [False, True])
def test_unrelated_upcast_makes_rc1_build_nothing_again(
    rc1: OtherVersion, new_journal_location: Callable[[], str], rc1_is_newer: bool
) -> None:
    location = new_journal_location()
    open_in_rc1(rc1, location, "AFTER_RENAME" if rc1_is_newer else "BEFORE_RENAME")
    rc1.run("j.execute(register, '1', 'Ann', key='1')")
    commits = rc1.evaluate("j.stats().commits")

    with journal.open(location, **(BEFORE_RENAME if rc1_is_newer else AFTER_RENAME)) as j:
        j.execute(register, "2", "Bob", key="2")

    rc1.run("check_taken(j, 'bob')")
    assert rc1.evaluate("j.stats().commits") == commits


def test_class_that_both_releases_tag_makes_rc1_build_nothing_again(
    rc1: OtherVersion, new_journal_location: Callable[[], str]
) -> None:
    location = new_journal_location()
    open_in_rc1(rc1, location, "SERVICE")
    rc1.run("j.execute(register, '1', 'Ann', key='1')")
    commits = rc1.evaluate("j.stats().commits")

    with journal.open(location, **usernames.RELEASES["tag with fewer classes"].options) as j:
        j.append("users", Registered("Bob"), op_id="1")

    rc1.run("check_taken(j, 'bob')")
    assert rc1.evaluate("j.stats().commits") == commits


def test_value_that_rc1_hides_from_an_upcast_is_reported_and_found_under_a_new_name(
    rc1: OtherVersion, new_journal_location: Callable[[], str]
) -> None:
    location = new_journal_location()
    open_in_rc1(rc1, location, "CASE_SENSITIVE['tagged struct'].options")
    renamed = journal.Tag("username-2", Registered, name_of)
    with journal.open(location, **lowercasing("Registered") | {"tags": [by_name, renamed]}) as j:
        assert list(j.read(by_name("bob"))) == list(j.read(renamed("bob"))) == []

        rc1.run("j.append('users', Registered('Bob'), op_id='1')")

        assert len(list(j.read(renamed("bob")))) == 1
        (finding,) = j.verify(deep=True)
        assert "tag 'username' lacks 1 event" in finding.problem
