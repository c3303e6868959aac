"""A flipped byte in a key makes no effect run again, whatever the layout of the pages.

Run `python -m tests.store.lmdb.test_corrupt_keys FIRST COUNT` to try further layouts.
"""

import contextlib
import logging
import random
import shutil
import sys
import tempfile
import zipfile
from collections import Counter
from collections.abc import Iterator
from functools import partial
from itertools import islice, pairwise, product
from pathlib import Path

import pytest

import journal
from journal._backends.lmdb import environment, reader
from journal._backends.lmdb.format import HEADER_KEY, OWNERS, is_valid, log_key, with_checksum
from journal._base.format.tables import CURSOR_ACTIONS, META
from journal.errors import CorruptRecordError
from tests.support.lmdb_files import flip, read_rows, write_rows
from tests.support.stubs import Boom, RecordingLogger

RELEASE = Path(__file__).parents[2] / "integration/releases/v1.0.0rc7/lmdb.zip"
NEW_KEYS = [f"{letter}-new" for letter in "amz"]


def create(path: Path, rng: random.Random) -> None:
    """Fill a journal with a random number of rows of random sizes. The larger ones need branch pages."""
    with journal.open(path, create=True, logger=RecordingLogger()) as j:
        for number in range(rng.choice([0, 1, 3, 8])):
            j.save_cursor(f"cursor-{number}", 0)
        width = rng.choice([1, 8, 100])
        for number in range(rng.choice([1, 4, 7, 40])):
            name = f"{rng.choice('abyz') * width}{number}"
            j.effect(name, run=lambda: "x" * rng.choice([1, 300]))
            if rng.random() < 0.5:
                j.step(f"step {name}", lambda: 1)
            if rng.random() < 0.3:
                j.append(name, number, op_id=name)


def flips(path: Path, rng: random.Random) -> Iterator[tuple[bytes, bytes]]:
    """Yield a key, and the data file with a changed byte in that key. A branch page has a copy without the value."""
    content, rows = (path / "data.mdb").read_bytes(), read_rows(path)
    keys = [key for key in rows if key != HEADER_KEY]
    edges = [key for pair in pairwise(keys) if pair[0][0] != pair[1][0] for key in pair]
    while True:
        key = rng.choice(rng.choice([keys, edges]))
        offset = rng.choice([0, 0, 1, len(key) - 1, rng.randrange(len(key))]) % len(key)
        mask = rng.choice([0xFF, 0x80, 0x40, 0x10, 0x01, rng.randrange(1, 256)])
        # Each node has the length of its key just before it. Earlier versions of a page are changed too.
        node = len(key).to_bytes(2, sys.byteorder) + key
        changed = bytearray(node)
        changed[2 + offset] ^= mask
        in_leaf = content.replace(node + rows[key], changed + rows[key])
        yield key, in_leaf
        in_branch = content.replace(node, changed).replace(changed + rows[key], node + rows[key])
        if in_branch != content:
            yield key, in_branch


def check_order(snapshot: reader.Snapshot) -> None:
    keys = [key for key, value in snapshot.txn.cursor() if is_valid(key, value)]
    assert keys == sorted(set(keys)), "a valid row was written to the wrong place"


def replace_and_delete(snapshot: reader.Snapshot, key: bytes) -> None:
    snapshot.put(key, bytes(8))
    check_order(snapshot)
    snapshot.delete(key)
    assert not any(each == key and is_valid(key, value) for each, value in snapshot.txn.cursor()), "a row has stayed"


def use(path: Path, finished: list[journal.Key]) -> None:
    """Call new and finished effects twice, between other writes. Any call may raise."""
    runs: Counter[journal.Key] = Counter()
    ignoring_errors = contextlib.suppress(journal.JournalError)
    with ignoring_errors, journal.open(path, logger=RecordingLogger()) as j:
        for key in [*NEW_KEYS, *NEW_KEYS, *finished]:
            with ignoring_errors:
                j.effect(key, run=partial(runs.update, [key]))
            if key in NEW_KEYS:
                with ignoring_errors:
                    j.save_cursor(str(key), 0)
                    j.append(str(key), 1, op_id="1")
                    j.step(f"step {key}", lambda: 1)

    assert runs <= Counter(NEW_KEYS), "an effect has run again"


def try_flips(path: Path, rng: random.Random, count: int) -> None:
    with journal.open(path, readonly=True) as j:
        finished: list[journal.Key] = [record.key for record in j.effects(phase="accepted")]
    for key, content in islice(flips(path, rng), count):
        (path / "data.mdb").write_bytes(content)
        use(path, finished)
        with environment.open_private(str(path / "data.mdb"), readonly=False) as private:
            private.run(check_order)
            with contextlib.suppress(CorruptRecordError):
                private.run(replace_and_delete, key, write=True)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_flipped_key_makes_no_effect_run_again(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    create(tmp_path, rng)

    try_flips(tmp_path, rng, 25)


@pytest.mark.slow
def test_flipped_key_in_a_journal_of_the_previous_release_makes_no_effect_run_again(tmp_path: Path) -> None:
    try_flips(unpack_release(tmp_path), random.Random(0), 25)


@pytest.mark.slow
@pytest.mark.parametrize("count,padding", [(3, 0), (6, 0), (11, 480)], ids=["three rows", "six rows", "branch page"])
def test_write_beside_a_flipped_key_is_refused_or_right(tmp_path: Path, count: int, padding: int) -> None:
    """The keys are so dense that a flipped one often equals another, or the one that is written."""
    keys = [META + b"key" + bytes([number]) + bytes(padding) for number in range(2 * count + 1)]
    stored = {key: with_checksum(key, bytes(8)) for key in keys[1::2]}
    journal.open(tmp_path, create=True, logger=RecordingLogger()).close()
    file = tmp_path / "data.mdb"
    with environment.open_private(str(file), readonly=False) as private:
        private.run(reader.Snapshot.put_rows, stored.items(), write=True)
    content = file.read_bytes()

    def write_and_undo(snapshot: reader.Snapshot, key: bytes, value: bytes) -> None:
        snapshot.put_rows([(key, value)])
        check_order(snapshot)
        for each, expected in (stored | {key: value}).items():
            with contextlib.suppress(CorruptRecordError):
                assert snapshot.search([each]).get(each, b"") == expected
        raise Boom

    for old, new in product(stored, keys):
        file.write_bytes(content.replace(old + stored[old], new + stored[old]))
        with environment.open_private(str(file), readonly=False) as private:
            for key in keys:
                for value in (with_checksum(key, b"new value"), b""):
                    with pytest.raises((Boom, CorruptRecordError)):
                        private.run(write_and_undo, key, value, write=True)


def test_record_is_not_written_again_beside_a_corrupt_one(tmp_path: Path) -> None:
    """A compaction deletes a record and inserts it again, which could put it on the wrong side of a flipped key."""
    with journal.open(tmp_path, create=True, logger=RecordingLogger()) as j:
        j.append_all("orders", [("1", 1), ("2", 2)])
    rows = read_rows(tmp_path)
    flip(tmp_path, log_key(1) + rows[log_key(1)], 8 + 1)  # Its value is corrupt, so its key cannot be trusted either.

    def rewrite(snapshot: reader.Snapshot) -> None:
        snapshot.delete(log_key(2))
        snapshot.put_value(log_key(2), rows[log_key(2)])

    file = str(tmp_path / "data.mdb")
    with environment.open_private(file, readonly=False) as private, pytest.raises(CorruptRecordError):
        private.run(rewrite, write=True)


@pytest.mark.slow
@pytest.mark.parametrize("start", [b"Zm", b"Pm"], ids=["unknown table", "table out of order"])
@pytest.mark.parametrize("cursors", [0, 5])  # These rows decide whether LMDB's search meets the corrupt key.
def test_consumer_whose_pause_has_a_corrupt_key_sends_nothing(tmp_path: Path, start: bytes, cursors: int) -> None:
    sent: list[str] = []

    def mails(event: journal.Committed) -> list[journal.Intent]:
        return [journal.Intent(event.effect_key("mail"), run=partial(sent.append, event.op_id), idempotent=False)]

    with journal.open(tmp_path, create=True, logger=RecordingLogger()) as j:
        for number in range(cursors):
            j.save_cursor(f"cursor-{number}", 0)
        j.recover("mail", intents=mails, start="beginning")
        j.admin.pause("mail", actor="eve", reason="wrong template")
        j.append("orders", 1, op_id="1")
    rows = read_rows(tmp_path)
    # Owners have random IDs. Give the old one the highest, so that the next is inserted right beside the pause.
    (owner,) = [key for key in rows if key.startswith(OWNERS)]
    highest = OWNERS + (2**63 - 1).to_bytes(8)
    write_rows(tmp_path, {owner: None, highest: with_checksum(highest, rows[owner][:-4])})
    (pause,) = [key + value for key, value in rows.items() if key.startswith(CURSOR_ACTIONS)]
    file = tmp_path / "data.mdb"
    file.write_bytes(file.read_bytes().replace(pause, start + pause[2:]))

    with journal.open(tmp_path, logger=RecordingLogger()) as j:
        with contextlib.suppress(CorruptRecordError):
            j.append("orders", 2, op_id="2")
        with contextlib.suppress(CorruptRecordError):
            j.recover("mail", intents=mails, start="beginning")

    assert sent == []
    assert list(journal.verify(tmp_path))


@pytest.mark.parametrize("start", [b"\x1em", b"Pm"], ids=["unknown table", "table out of order"])
def test_not_even_an_owner_is_inserted_beside_a_row_whose_table_is_lost(tmp_path: Path, start: bytes) -> None:
    key = CURSOR_ACTIONS + b"\x04mail"
    row = key + with_checksum(key, bytes(8))
    journal.open(tmp_path, create=True, logger=RecordingLogger()).close()
    file = tmp_path / "data.mdb"
    with environment.open_private(str(file), readonly=False) as private:
        private.run(reader.Snapshot.put, key, bytes(8), write=True)
        private.run(reader.Snapshot.put, OWNERS + b"\x01", bytes(8), write=True)
    file.write_bytes(file.read_bytes().replace(row, start + row[2:]))

    with environment.open_private(str(file), readonly=False) as private, pytest.raises(CorruptRecordError):
        private.run(reader.Snapshot.put, OWNERS + b"\x00", bytes(8), write=True)


def unpack_release(directory: Path) -> Path:
    with zipfile.ZipFile(RELEASE) as archive:
        archive.extractall(directory)
    return max(directory.rglob("data.mdb"), key=lambda file: file.stat().st_size).parent


def main(first: int, count: int) -> None:
    logging.disable()
    failures = 0
    for seed in range(first, first + count):
        path, rng = Path(tempfile.mkdtemp()), random.Random(seed)
        try:
            if seed % 10:
                create(path, rng)
            try_flips(path if seed % 10 else unpack_release(path), rng, 50)
        except AssertionError as error:
            failures += 1
            print(seed, error)
        shutil.rmtree(path)
    print(f"{failures} of {count} journals failed, with up to 50 flips each")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
