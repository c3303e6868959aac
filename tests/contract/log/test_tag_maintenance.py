"""Tags and the removal of events, and what `verify` reports about tags."""

import contextlib
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import pytest

from journal import Journal, Tag, Transaction
from journal._base.format.packing import pack_u64
from journal._base.format.tables import TAG_COMPLETE, TAG_MARKS, tag_value_key
from journal._base.storage import scan_all
from journal._engine.runtime.group_commit import GroupCommit
from journal.errors import CompactedCursorError, InvalidCompactionError, JournalBusyError, JournalFullError
from tests.support import lmdb_files, rows
from tests.support.operators import BY
from tests.support.stubs import RecordingLogger
from tests.support.threads import wait_until

Open = Callable[..., Journal]


@dataclass
class Registered:
    name: str


by_name = Tag("username", Registered, lambda event: event.name)
by_recent_name = Tag("username", Registered, lambda event: event.name, past_compacted=["user-"])
ANN = tag_value_key("username", "ann")


@pytest.fixture
def release(open_journal: Open) -> Open:
    """Return a function that closes the previous handle, and opens one with some tags."""
    opened: list[Journal] = []

    def open_next(*tags: Tag, **options: Any) -> Journal:
        if opened:
            opened.pop().close()
        opened.append(open_journal(events=Registered, tags=tags, **options))
        return opened[0]

    return open_next


def register(j: Journal, stream: str, name: str = "ann") -> int:
    return j.append(stream, Registered(name), op_id=name).position


def owners(j: Journal, tag: Tag = by_name, name: str = "ann", **options: Any) -> list[str]:
    return [event.stream for event in j.read(tag(name), **options)]


def claim(tx: Transaction, stream: str) -> None:
    if not tx.read(by_name("ann"), limit=1):
        tx.append(stream, Registered("ann"))


def problems(j: Journal) -> list[tuple[int | None, str]]:
    return [(finding.position, finding.problem) for finding in j.store.verify(deep=True) if finding.table == "tags"]


@pytest.mark.parametrize("is_built", [False, True])
def test_read_leaves_out_erased_and_reset_events(release: Open, is_built: bool) -> None:
    j = release(by_name)
    if is_built:
        owners(j)
    for stream in ("erased", "reset", "kept"):
        register(j, stream)

    j.admin.erase_stream("erased", **BY)
    j.store.reset("reset")
    j.store.compact("reset", j.head())  # No tag needs the events of an earlier epoch.

    assert owners(j, limit=1) == owners(j) == ["kept"]
    assert problems(j) == []


@pytest.mark.parametrize("is_built", [False, True])
def test_read_leaves_out_events_under_past_compacted(release: Open, is_built: bool) -> None:
    j = release(by_recent_name)
    if is_built:
        owners(j, by_recent_name)
    position = register(j, "user-1")
    register(j, "user-2")

    j.store.compact("user-1", position)

    assert owners(j, by_recent_name, limit=1) == ["user-2"]
    assert problems(j) == []


@pytest.mark.parametrize("index", ["built", "new", "built with past_compacted"])
def test_compacted_event_outside_past_compacted_raises(release: Open, index: str) -> None:
    j = release(by_name)
    position = register(j, "user-1")
    if index == "built":
        owners(j)
    j.store.compact("user-1", position, past_tags=["username"])
    if index == "built with past_compacted":
        owners(release(by_recent_name), by_recent_name)
        register(release(), "user-2", "bob")  # Falling behind must not hide what the build has left out.
    message = "tag 'username': stream 'user-1' is compacted .* past_compacted="

    with pytest.raises(CompactedCursorError, match=message):
        owners(release(by_name, readonly=True))
    j = release(by_name)
    with pytest.raises(CompactedCursorError, match=message) as raised:
        j.execute(claim, "user-3", key="k")

    assert (raised.value.stream, raised.value.floor) == ("user-1", position)
    assert ["'user-1'" in problem for _, problem in problems(j)] == [True]
    assert owners(release(by_recent_name), by_recent_name) == []


def test_handle_without_tags_cannot_compact_what_an_unread_tag_needs(release: Open) -> None:
    release(by_recent_name)
    j = release()
    register(j, "user-1")
    position = register(j, "staff")

    with pytest.raises(InvalidCompactionError, match=r"past_compacted=, or pass past_tags=\['username'\]") as raised:
        j.store.compact("staff", position, past_state=True, past_tags=["other"])

    assert raised.value.tag == "username"
    assert j.store.floor("staff") == 0
    assert j.store.compact("user-1", position) == position
    assert j.store.compact("staff", position, past_tags=["username"]) == position


def test_compact_follows_the_last_writable_release(release: Open) -> None:
    position = register(release(by_name), "user-1")

    release(by_recent_name, readonly=True)
    with pytest.raises(InvalidCompactionError):
        release().store.compact("user-1", position)

    release(by_recent_name)
    assert release().store.compact("user-1", position) == position


def test_past_tags_must_be_a_collection_of_names(j: Journal) -> None:
    with pytest.raises(TypeError, match="past_tags"):
        j.store.compact("s", 0, past_tags="username")
    with pytest.raises(TypeError, match="past_tags must be a str, not Tag"):
        j.store.compact("s", 0, past_tags=[by_name])


@pytest.mark.lmdb
def test_reindex_keeps_the_protection_from_compact(release: Open) -> None:
    position = register(release(by_name), "user-1")
    j = release()

    j.store.reindex()

    with pytest.raises(InvalidCompactionError):
        j.store.compact("user-1", position)


def test_opening_with_unchanged_tags_commits_nothing(release: Open) -> None:
    release(by_name)

    assert release(by_name).store.stats().commits == 0


@pytest.mark.lmdb
def test_tags_are_recorded_in_a_full_journal(release: Open) -> None:
    j = release(max_size=2**20)
    position = register(j, "user-1")
    for size in (50_000, 1_000):
        with contextlib.suppress(JournalFullError):
            while True:
                j.append("filler", Registered("x" * size), op_id=str(j.head()))
    logger = RecordingLogger()

    release(by_name, max_size=2**20, logger=logger)

    assert logger.named("tags_not_recorded") == []
    with pytest.raises(InvalidCompactionError):
        release().store.compact("user-1", position)


def time_out(*_: object) -> None:
    raise JournalBusyError("journal", None)


def test_busy_journal_opens_and_records_the_tags_later(release: Open, monkeypatch: pytest.MonkeyPatch) -> None:
    position = register(release(), "user-1")
    logger = RecordingLogger()
    with monkeypatch.context() as patch:
        patch.setattr(GroupCommit, "commit_one", time_out)
        j = release(by_name, logger=logger)

    assert len(logger.named("tags_not_recorded")) == 1
    with pytest.raises(InvalidCompactionError):
        j.store.compact("user-1", position)
    with pytest.raises(InvalidCompactionError):
        release().store.compact("user-1", position)


@pytest.mark.lmdb
def test_idle_handle_records_the_tags_that_a_busy_journal_did_not(
    release: Open, monkeypatch: pytest.MonkeyPatch
) -> None:
    position = register(release(), "user-1")
    with monkeypatch.context() as patch:
        patch.setattr(GroupCommit, "commit_one", time_out)
        j = release(by_name)

    wait_until(lambda: j.store.stats().commits == 1)

    with pytest.raises(InvalidCompactionError):
        release().store.compact("user-1", position)


def test_verify_accepts_new_and_behind_tags_without_building_them(release: Open) -> None:
    register(release(), "user-1")
    j = release(by_name)
    head = j.head()
    assert (problems(j), j.head()) == ([], head)

    owners(j)
    register(release(), "user-2")

    assert problems(release(by_name, readonly=True)) == []


def test_verify_reports_a_changed_function_without_the_values(release: Open) -> None:
    j = release(by_name)
    first = j.append("user-1", Registered("ann"), op_id="a").position
    owners(j)
    j.append("user-2", Registered("bob"), op_id="b")

    ((position, problem),) = problems(release(Tag("username", Registered, lambda event: event.name.upper())))

    assert position == first
    assert problem.startswith("tag 'username' lacks 2 events, such as 'a' of stream 'user-1'")
    assert not {"ann", "bob"} & {*problem.lower().replace("'", " ").split()}


def test_verify_reports_an_event_that_would_stop_a_build(release: Open) -> None:
    position = register(release(), "user-1")

    ((found, problem),) = problems(release(Tag("domain", Registered, lambda event: event.name.split("@")[1])))

    assert found == position
    assert problem.startswith("tag 'domain' cannot be built")


def row_key(j: Journal, kind: str, position: int) -> bytes:
    (mark,) = scan_all(j._store, TAG_MARKS)
    return {"event": ANN + pack_u64(position), "value": ANN, "mark": mark.key, "complete": TAG_COMPLETE}[kind]


@pytest.mark.parametrize("kind", ["event", "value", "complete"])
def test_verify_reports_a_missing_row(release: Open, kind: str) -> None:
    j = release(by_name)
    owners(j)
    position = register(j, "user-1")

    rows.commit(j, rows=[(row_key(j, kind, position), None)])

    assert [found for found, _ in problems(j)] == [None if kind == "complete" else position]


def test_missing_mark_causes_a_new_build(release: Open) -> None:
    j = release(by_name)
    owners(j)
    position = register(j, "user-1")

    rows.commit(j, rows=[(row_key(j, "mark", position), None)])
    register(release(), "user-2")

    assert owners(release(by_name)) == ["user-1", "user-2"]


@pytest.mark.parametrize("kind", ["mark", "complete"])
def test_verify_reports_an_undecodable_row(release: Open, kind: str) -> None:
    j = release(by_name)
    owners(j)

    rows.commit(j, rows=[(row_key(j, kind, 0), b"\xc1")])

    assert problems(j)[-1][1].startswith("tag 'username' cannot be read")


@pytest.mark.slow
@pytest.mark.lmdb
@pytest.mark.parametrize("kind", ["event", "value", "mark", "complete"])
@pytest.mark.no_mirror(reason="it damages the data file")
def test_corrupt_row_is_reported_and_reindex_repairs_it(release: Open, path: Any, kind: str) -> None:
    j = release(by_name)
    owners(j)
    key = row_key(j, kind, register(j, "user-1"))
    j.close()
    lmdb_files.flip(path, key + lmdb_files.read_rows(path)[key], len(key) - 1)

    j = release(by_name)

    assert problems(j) != []
    j.store.reindex()
    assert (owners(j), problems(j)) == (["user-1"], [])
