"""Fixtures that run each test against both the synchronous and the asynchronous API."""

import threading
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Protocol

import pytest

import journal
from journal import Journal
from tests.support.async_adapter import AsyncFacade
from tests.support.peer import Peer
from tests.support.recipient import FileRecipient
from tests.support.stubs import Clock


class Facade(Protocol):
    """Opens journals whose methods have the synchronous signatures."""

    is_async: bool
    """Whether calls are tasks of an event loop."""

    def open(self, path: Path, **options: Any) -> Journal: ...

    def close(self) -> None: ...

    @property
    def thread(self) -> int:
        pass


class SyncFacade:
    is_async = False

    def open(self, path: Path, **options: Any) -> Journal:
        return journal.open(path, **options)

    def close(self) -> None:
        pass

    @property
    def thread(self) -> int:
        return threading.get_ident()


FACADES: dict[str, Callable[[], Facade]] = {"sync": SyncFacade, "async": AsyncFacade}


@pytest.fixture(params=sorted(FACADES))
def facade(request: pytest.FixtureRequest) -> Iterator[Facade]:
    instance = FACADES[request.param]()
    yield instance
    instance.close()


@pytest.fixture
def clock() -> Clock:
    return Clock()


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """With `--all` or `--remaining`, run the tests that are not marked `lmdb` on PostgreSQL too."""
    is_wanted = metafunc.config.option.all or metafunc.config.option.remaining
    if is_wanted and "path" in metafunc.fixturenames and not metafunc.definition.get_closest_marker("lmdb"):
        postgres = pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow])
        metafunc.parametrize("path", [pytest.param("lmdb", id=pytest.HIDDEN_PARAM), postgres], indirect=True)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Halve the cost of the cases that exist for both APIs, by giving each case a preferred API.

    On PostgreSQL, a case runs only through that API. On LMDB, if a test has several cases, the other API is left to the
    slow tests.
    """
    kept = []
    for item in items:
        parameters = item.callspec.params if hasattr(item, "callspec") else {}
        api = parameters.get("facade") or parameters.get("deploy")
        if api is not None and parameters.get("path") == "postgres":
            if api != ("sync" if item.get_closest_marker("cursor_checked_at_call") else preferred_api(item)):
                continue
        elif "facade" in parameters and parameters.keys() - {"facade", "path"} and api != preferred_api(item):
            item.add_marker(pytest.mark.slow)
        kept.append(item)
    items[:] = kept


def preferred_api(item: pytest.Item) -> str:
    """Return "sync" or "async". The answer is the same in every run, and for both variants of a case."""
    return ("sync", "async")[zlib.crc32(item.name.replace("async", "sync").encode()) % 2]


@pytest.fixture
def path(request: pytest.FixtureRequest, tmp_path: Path) -> Any:
    """Return the journal's location: a `Path`, or on PostgreSQL a URL."""
    if getattr(request, "param", None) == "postgres":
        return request.getfixturevalue("empty_postgres_journal")
    return tmp_path / "journal"


@pytest.fixture
def open_journal(facade: Facade, path: Path, clock: Clock) -> Iterator[Callable[..., Journal]]:
    """Return a function that opens a journal, at `path` by default. All handles are closed after the test."""
    opened: list[Journal] = []

    def open_one(directory: Path | str | None = None, **options: Any) -> Journal:
        handle = facade.open(
            path if directory in (None, path) else Path(directory or ""), **{"clock": clock, **options}
        )
        opened.append(handle)
        return handle

    yield open_one
    for handle in reversed(opened):
        handle.close()


@pytest.fixture
def j(open_journal: Callable[..., Journal]) -> Journal:
    return open_journal()


@pytest.fixture
def recipient(tmp_path: Path) -> FileRecipient:
    return FileRecipient(tmp_path / "recipient.jsonl")


@pytest.fixture
def start_peer(path: Path, recipient: FileRecipient) -> Iterator[Callable[..., Peer]]:
    """Return a function that starts another process with the same journal and recipient."""
    peers: list[Peer] = []

    def start(scenario: str, **arguments: Any) -> Peer:
        directory = arguments.pop("directory", path)
        peer = Peer(scenario, directory, recipient=str(recipient.path), **arguments)
        peers.append(peer)
        return peer

    yield start
    for peer in peers:
        peer.dispose()
