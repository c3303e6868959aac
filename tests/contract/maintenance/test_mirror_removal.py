"""Forgotten and erased events also leave the mirror."""

from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest

import journal
from journal import Journal
from tests.support import cli
from tests.support.forced_mirror import force_mirrors
from tests.support.journals import leave_open
from tests.support.operators import BY
from tests.support.stubs import Clock

pytestmark = [pytest.mark.lmdb, pytest.mark.not_on("win32", reason="a mirror needs shared locks")]

DAY = 86_400 * 10**9
PAGE = "x" * 100_000
ADDRESS = "bob@example.org"


@pytest.fixture
def mirror(tmp_path: Path) -> Path:
    directory = tmp_path / "mirror"
    directory.mkdir()
    return directory


@pytest.fixture
def j(path: Path, mirror: Path, clock: Clock) -> Iterator[Journal]:
    """Provide a journal that is compared with its mirror at the end."""
    with force_mirrors(path.parent), journal.open(path, mirror=mirror, create=True, clock=clock) as j:
        yield j


def files_with_address(directory: Path) -> list[str]:
    # Closing LMDB's lock file would release this process's locks on it.
    files = [file for file in directory.iterdir() if "lock" not in file.name]
    return sorted(file.name for file in files if ADDRESS.encode() in file.read_bytes())


def restored_ids(mirror: Path, stream: str) -> list[str]:
    target = mirror.with_name("restored")
    result = cli.run("store", "restore", mirror, target)
    assert result.exit_code == 0, result.output
    with journal.open(target, readonly=True) as copy:
        return [event.op_id for event in copy.read(stream, after=copy.store.floor(stream))]


def forget_a_page(j: Journal, clock: Clock) -> None:
    """Let a day pass in which one page is stored, and the pages before the last three are forgotten."""
    clock.advance(DAY)
    j.append("pages", PAGE, op_id=f"page-{j.sequence('pages') + 1}")
    j.save_cursor("reader", j.head())
    j.store.forget_events("pages", older_than=timedelta(days=2.5))


def test_mirror_keeps_the_rest_of_a_partly_forgotten_commit(j: Journal, mirror: Path, clock: Clock) -> None:
    j.append_all("pages", [("done", "text"), ("held", "text")])
    _, held = j.read("pages")
    leave_open(j, held.effect_key("print"))
    j.save_cursor("reader", j.head())
    clock.advance(2 * DAY)

    j.store.forget_events("pages", older_than=timedelta(days=1))

    assert restored_ids(mirror, "pages") == ["held"]


@pytest.mark.slow
def test_mirror_stops_growing_if_events_are_forgotten(j: Journal, mirror: Path, clock: Clock) -> None:
    sizes = []
    for _ in range(120):
        forget_a_page(j, clock)
        sizes.append(sum(file.stat().st_size for file in mirror.iterdir()))

    assert max(sizes[60:]) <= 1.1 * max(sizes[:60])
    assert restored_ids(mirror, "pages") == ["page-118", "page-119", "page-120"]


@pytest.mark.parametrize("files", [1, 2], ids=["in-the-first-file", "during-a-switch"])
@pytest.mark.slow
def test_vacuum_removes_erased_bytes_from_both_directories(
    j: Journal, path: Path, mirror: Path, clock: Clock, files: int
) -> None:
    j.append("ann", "ann@example.org", op_id="ann")
    j.append("bob", ADDRESS, op_id="bob")
    while len(files_with_address(mirror)) < files:
        assert j.sequence("pages") < 100, "the mirror did not switch files"
        forget_a_page(j, clock)
    j.admin.erase_stream("bob", **BY)
    assert files_with_address(mirror)

    j.store.vacuum()

    assert files_with_address(path) == []
    assert files_with_address(mirror) == []
    assert restored_ids(mirror, "ann") == ["ann"]
