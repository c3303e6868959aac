"""Processes that start cheaply."""

import os
import signal

from tests.support.interpreter import Interpreter

_SERVER = """
import importlib.util, multiprocessing, runpy

if importlib.util.find_spec("psycopg"):
    import journal._storage.postgres.store

children = {}

def start(*arguments):
    child = multiprocessing.get_context("fork").Process(target=main, args=arguments)
    child.start()
    children[child.pid] = child
    return child.pid
"""


class Forks:
    """Loads a program once, and forks processes that call its `main`.

    The program must not write to standard output.
    """

    def __init__(self, program: str) -> None:
        self._server = Interpreter()
        self._server.run(_SERVER)
        self._server.run(f"main = runpy.run_path({program!r})['main']")

    def start(self, *arguments: object) -> int:
        """Start a process, and return its PID. The arguments must be literals."""
        return int(self._server.evaluate(f"start(*{arguments!r})"))

    def exit_code(self, pid: int) -> int | None:
        """Return `None` while the process runs, and a negative number if a signal has ended it."""
        code: int | None = self._server.evaluate(f"children[{pid}].exitcode")
        return code

    def close(self) -> None:
        for pid in self._server.evaluate("[child.pid for child in multiprocessing.active_children()]"):
            os.kill(pid, signal.SIGKILL)
        self._server.run("for child in children.values(): child.join()")
        self._server.close()
