"""The upgrade needs space for the table of links. A journal without that space runs nothing, but can be cleaned up."""

import contextlib
import re
import shutil
from datetime import timedelta
from functools import partial

import pytest
from msgspec.structs import replace

import journal
from journal._backends.lmdb.format import HEADER_KEY, decode_header, with_checksum
from journal._backends.lmdb.levels import read_header
from journal._backends.lmdb.store import LmdbStore
from journal._base.format.packing import encode
from journal._base.format.records import LEVEL, LINKS_LEVEL
from journal._base.format.tables import EFFECTS, LINKS
from journal._ops.locations import migrate
from journal.errors import JournalFullError
from journal.testing import ManualClock
from tests.support.lmdb_files import read_rows, write_rows
from tests.support.stubs import RecordingLogger, Stub, unused
from tests.support.threads import wait_until

pytestmark = pytest.mark.slow

ORDERS = 200
CLEANUP_BYTES = 256 * 1024
"""Enough free space to delete records, but not to store new work."""
TOO_FULL = "before an upgrade, which needs space for an index, but its map has reached max_size.*Free some space"
LATER = ManualClock()
LATER.advance(3600)


def charges(event, run=lambda: "receipt" * 600):
    return [journal.Intent(event.effect_key("charge"), run, idempotent="forever")]


def unused_charges(event):
    return charges(event, unused())


@pytest.fixture(scope="module")
def current(tmp_path_factory):
    path = tmp_path_factory.mktemp("current") / "shop"
    with journal.open(path, create=True, clock=ManualClock()) as j:
        for number in range(ORDERS):
            j.append("orders", "order" * 800, op_id=str(number))
        j.recover("charges", intents=charges, start="beginning")
    with journal.open(path, clock=LATER) as j:
        j.append("orders", "new", op_id="new")
        j.store.vacuum()
    return path


@pytest.fixture
def level():
    return LINKS_LEVEL - 1


@pytest.fixture
def old(current, level, tmp_path):
    path = shutil.copytree(current, tmp_path / "shop")
    rows = read_rows(path)
    header = encode(replace(decode_header("", rows[HEADER_KEY]), level=level))
    without_links = dict.fromkeys(key for key in rows if key.startswith(LINKS))
    write_rows(path, without_links | {HEADER_KEY: with_checksum(HEADER_KEY, header)})
    return path


def used_bytes(path):
    with contextlib.closing(LmdbStore(str(path), readonly=True)) as store:
        return store.sizes()[1]


@pytest.fixture
def logger():
    return RecordingLogger()


@pytest.fixture
def full(old, logger):
    size = used_bytes(old) + CLEANUP_BYTES
    with journal.open(old, max_size=size, clock=LATER, logger=logger) as j:
        yield j


def level_and_links(j):
    assert list(j.store.verify()) == []
    return j._store._read(read_header).level, j._store.count(LINKS)


def test_map_grows_during_the_upgrade(old):
    size = used_bytes(old)
    with contextlib.closing(LmdbStore(str(old), map_size=size)) as store:
        assert store.sizes()[0] > size

    with journal.open(old, readonly=True) as j:
        assert level_and_links(j) == (LEVEL, ORDERS)


@pytest.mark.parametrize(
    "use",
    [
        lambda j: j.recover("charges", intents=unused_charges),
        lambda j: j.recover("charges", intents=unused_charges, concurrency=2),
        lambda j: j.recover("charges", intents=unused_charges, keep_going=True),
        lambda j: j.recover(0, intents=lambda _: []),  # It would pass an unfinished effect without writing anything.
        lambda j: j.effect("direct", run=unused()),
        lambda j: j.append("orders", "pen", op_id="pen"),
    ],
)
def test_journal_that_is_too_full_to_upgrade_refuses_work(full, use):
    with pytest.raises(JournalFullError, match=TOO_FULL):
        use(full)

    assert level_and_links(full) == (LINKS_LEVEL - 1, 0)


@pytest.mark.parametrize("concurrency", [1, 2])
def test_consumer_waits_until_the_journal_has_space_for_the_upgrade(full, logger, concurrency):
    charge = Stub("receipt")

    with full.consumer("charges", intents=partial(charges, run=charge), concurrency=concurrency, stop_process=False):
        wait_until(lambda: logger.named("consumer_failed"))
        assert re.search(TOO_FULL, logger.named("consumer_failed")[0].values["error"])
        assert not charge.calls

        full.store.prune_effects(older_than=timedelta(seconds=1))

        wait_until(lambda: charge.calls)


@pytest.mark.parametrize("level", [LINKS_LEVEL - 2, LINKS_LEVEL - 1])
@pytest.mark.parametrize(
    "free_space, links_left",
    [
        (lambda j: j.store.prune_effects(older_than=timedelta(seconds=1), keep=lambda each: each.key[2] == "7"), 1),
        (lambda j: j.store.forget_events("orders", older_than=timedelta(seconds=1)), 0),
        (lambda j: j.store.compact("orders", ORDERS), ORDERS),
    ],
    ids=["prune", "forget", "compact"],
)
def test_freeing_space_lets_the_same_handle_upgrade_and_recover(full, free_space, links_left):
    free_space(full)
    assert level_and_links(full) == (LINKS_LEVEL - 1, 0)

    assert not full.recover("charges", intents=charges).stopped

    assert level_and_links(full) == (LEVEL, links_left + 1)


def test_reindex_upgrades_a_journal(full):
    full.store.reindex()

    assert level_and_links(full) == (LEVEL, ORDERS)


def test_corrupt_effect_does_not_prevent_the_upgrade_and_gets_its_link_from_a_reindex(old):
    key = next(key for key in read_rows(old) if key.startswith(EFFECTS))
    write_rows(old, {key: b"corrupt"})

    migrate(old)

    with journal.open(old) as j:
        assert j._store.count(LINKS) == ORDERS - 1
        j.store.reindex()
        assert level_and_links(j) == (LEVEL, ORDERS)
