"""Runs a function in a new process group, with a timeout."""

from __future__ import annotations

import faulthandler
import os
import pickle
import subprocess
import sys
import traceback
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Final, NoReturn

import msgspec

from journal import _platform
from journal.testing.memory import TRIAL_DIRECTORY, temporary_directory

_LIBRARY: Final = f"{Path(__file__).parents[1]}{os.sep}"
_SPAWN_TIMEOUT_SECONDS_MAX: Final = 1_000_000
"""Windows measures timeouts in 32-bit milliseconds."""
_MAIN: Final = (
    "import sys; sys.path[:] = sys.argv[3:]; from journal.testing.processes import spawned_main; spawned_main()"
)

Write = Callable[[str], None]
"""Sends text to the parent without buffering, so that it survives SIGKILL."""


class ProcessResult(msgspec.Struct, frozen=True):
    """The result of `run_in_child`. A negative `status` is the number of the signal that killed the child."""

    status: int
    output: str
    timed_out: bool


def run_in_child(function: Callable[[Write], object], timeout: float, shared: Sequence[object] = ()) -> ProcessResult:
    """Call `function` in a child process for at most `timeout` seconds, then kill all processes that it started.

    `function` receives a function with which it can send text to the parent. The result has that text as `output`, and
    the exit `status`. The status is 0 if the function returns. If it raises, the status is 1 and the output has the
    traceback.

    On Windows, the child imports all modules again. Global variables keep their values only if those are listed in
    `shared`.
    """
    with temporary_directory() as directory:
        path = directory / "output"  # a pipe would be held open by the child's own children
        with path.open("ab") as file:
            if _platform.HAS_FORK:
                status, timed_out = _platform.fork_group(
                    partial(_child_main, function, file.fileno()), timeout, file.fileno()
                )
            else:
                status = _spawn(function, timeout, shared, directory)
                timed_out = path.read_bytes().startswith(b"Timeout (")  # written by faulthandler
        return ProcessResult(status, path.read_bytes().decode(errors="replace"), timed_out)


def format_error(error: BaseException) -> str:
    """Format a traceback without this library's frames, except for the frame that raised."""
    summary = traceback.TracebackException.from_exception(error)
    link: traceback.TracebackException | None = summary
    while link is not None:
        link.stack[:-1] = [frame for frame in link.stack[:-1] if not frame.filename.startswith(_LIBRARY)]
        link = link.__cause__ or link.__context__
    return "".join(summary.format())


def _spawn(function: Callable[[Write], object], timeout: float, shared: Sequence[object], directory: Path) -> int:
    import cloudpickle  # noqa: PLC0415 - installed only on Windows

    identities = set(map(id, shared))
    variables = [
        (module, name, value)
        for module in list(sys.modules.values())
        if type(module) is ModuleType
        for name, value in list(vars(module).items())
        if id(value) in identities
    ]
    try:
        (directory / "input").write_bytes(cloudpickle.dumps((function, variables)))
    except (TypeError, pickle.PicklingError) as error:
        raise TypeError(
            f"cannot send the scenario and its recipients to a new process: {error}; "
            "create that object inside the scenario, or at the top level of a module that the scenario imports"
        ) from error
    arguments = map(str, (directory, min(timeout, _SPAWN_TIMEOUT_SECONDS_MAX), *sys.path))
    with _platform.new_group() as environment:
        return subprocess.call([sys.executable, "-c", _MAIN, *arguments], env=environment)  # noqa: S603 - this module


def spawned_main() -> NoReturn:
    """Run the pickled function that `run_in_child` has prepared. This is the child's entry point on Windows."""
    directory, timeout = Path(sys.argv[1]), float(sys.argv[2])
    del sys.argv[1:]
    output = _platform.open_file(str(directory / "output"), os.O_WRONLY | os.O_APPEND)

    def load_and_call(write: Write) -> None:
        _platform.join_group()
        if TRIAL_DIRECTORY in os.environ:
            raise RuntimeError("crash_points was called during an import; call it from a test or a function")
        os.environ[TRIAL_DIRECTORY] = str(directory)  # for the temporary files that imports create
        function, variables = pickle.loads((directory / "input").read_bytes())  # noqa: S301 - written by the parent
        for module, name, value in variables:
            setattr(module, name, value)
        faulthandler.dump_traceback_later(timeout, file=output, exit=True)
        function(write)

    _child_main(load_and_call, output)


def _child_main(function: Callable[[Write], object], output: int) -> NoReturn:
    def write(text: str) -> None:
        os.write(output, text.encode(errors="replace"))

    status = 1
    try:
        function(write)
        status = 0
    except BaseException as error:  # noqa: BLE001 - reported by the parent
        write(format_error(error))
    finally:
        os._exit(status)
