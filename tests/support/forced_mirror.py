"""Gives each new journal a mirror, and compares the two whenever a handle closes."""

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

from journal._backends.lmdb import paths
from journal._backends.lmdb.mirror import setting
from journal._backends.lmdb.mirror.format import MirrorFiles
from journal._backends.lmdb.reader import Snapshot
from journal._backends.lmdb.store import LmdbStore


@contextlib.contextmanager
def force_mirrors(parent: Path) -> Iterator[None]:
    """Keep the mirrors under `parent`, and fail at the end if one has differed from its journal."""
    real_open = LmdbStore.__init__
    real_close = LmdbStore.close
    real_refuse = LmdbStore.refuse_mirror
    differences: list[object] = []

    def open_store(store: LmdbStore, directory: str, **options: Any) -> None:
        if options.get("mirror") or not is_missing(directory):
            real_open(store, directory, **options)
        else:
            options["mirror"] = tempfile.mkdtemp(dir=mirrors)
            real_open(store, directory, **options)
            store.mirror_warning = None  # Both are on one device.

    def close_store(store: LmdbStore, *, linger: bool = False) -> None:
        try:
            if store.closed_reason is None:
                differences.extend(store._environment.run(differing_keys))
        except Exception as error:  # A handle can close in a thread whose exceptions no test sees.
            differences.append(repr(error))
        finally:
            real_close(store, linger=linger)

    def stop_forced_mirror(store: LmdbStore, participle: str) -> None:
        """Do what an operator must before a move or a reindex, so that the test's earlier writes are compared."""
        row = store._environment.run(setting.read)
        if row is not None and Path(row.directory).is_relative_to(mirrors):
            differences.extend(store._environment.run(differing_keys))
            store.mirror_control().stop(forget=True)
        real_refuse(store, participle)

    with (
        tempfile.TemporaryDirectory(dir=parent) as mirrors,
        mock.patch.object(LmdbStore, "__init__", open_store),
        mock.patch.object(LmdbStore, "close", close_store),
        mock.patch.object(LmdbStore, "refuse_mirror", stop_forced_mirror),
    ):
        yield
    assert not differences, f"the mirror differs from the journal: {differences[:5]}"


def is_missing(directory: str) -> bool:
    with contextlib.suppress(OSError):  # The store reports an invalid path.
        return not Path(directory, paths.DATA_FILE).exists()
    return False


def differing_keys(snapshot: Snapshot) -> list[bytes]:
    """Return the keys whose values differ between a journal and the replay of its mirror, if it has a running one."""
    row = setting.read(snapshot)
    if row is None or row.is_stopped:
        return []
    own = setting.read_mark(snapshot)
    replayed: dict[bytes, bytes] = {}
    with MirrorFiles(row.directory) as mirror:
        for frame in mirror.replay(*mirror.read_headers()):
            replayed.update(frame.changes())
            if frame.mark == own:  # Another process may have written later frames.
                break
        else:
            return [setting._MARK_KEY]
    stored = dict(snapshot.txn.cursor().iternext())
    keys = (stored.keys() | replayed.keys()) - {setting._MARK_KEY}
    return sorted(key for key in keys if stored.get(key, b"") != replayed.get(key, b""))
