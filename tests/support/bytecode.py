"""Compile each module once in a run, instead of once in each process, as a pytest plugin."""

import contextlib
import sys
import tempfile
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Any

import pytest

_DIRECTORY = pytest.StashKey[str]()


def pytest_configure(config: pytest.Config) -> None:
    if hasattr(config, "workerinput"):
        config.stash[_DIRECTORY] = config.workerinput["bytecode"]
    else:
        directory = tempfile.TemporaryDirectory(prefix="journal-bytecode-", ignore_cleanup_errors=True)
        config.add_cleanup(directory.cleanup)
        config.stash[_DIRECTORY] = directory.name


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    node.workerinput["bytecode"] = node.config.stash[_DIRECTORY]


def pytest_collection(session: pytest.Session) -> None:
    """If Python must not write bytecode beside the sources, as in many containers, keep it in a temporary directory.

    Python then ignores all installed bytecode. Compiling the dependencies again pays off only in a long run.
    """
    config = session.config
    has_path = config.args_source is not pytest.Config.ArgsSource.TESTPATHS
    if has_path or not sys.dont_write_bytecode:
        return
    patch = pytest.MonkeyPatch()
    config.add_cleanup(patch.undo)
    patch.setattr(sys, "pycache_prefix", config.stash[_DIRECTORY])
    patch.setattr(sys, "dont_write_bytecode", False)
    patch.setenv("PYTHONPYCACHEPREFIX", config.stash[_DIRECTORY])
    patch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Let one worker compile a test module, and the others load its bytecode.

    The workers collect the same modules at the same time, so each would otherwise compile nearly all of them.
    """
    shares_bytecode = hasattr(collector.config, "workerinput") and not sys.dont_write_bytecode
    if not shares_bytecode or not isinstance(collector, pytest.Module):
        return (yield)
    with _locked(Path(collector.config.stash[_DIRECTORY], f"{collector.name}.lock")):
        return (yield)


@contextlib.contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Hold an exclusive lock on a file, except on Windows."""
    with path.open("w") as file:
        if sys.platform != "win32":
            import fcntl

            fcntl.flock(file, fcntl.LOCK_EX)
        yield
