"""An operator in another process, which may have another version of the library."""

import inspect
from functools import partialmethod
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

import journal
from journal.admin import Admin
from tests.faults.operations.repairs.model import Model
from tests.faults.operations.repairs.operators import Operator
from tests.faults.operations.repairs.service import Clock
from tests.support.processes import Processes, receive_from_parent, send_to_parent
from tests.support.stubs import RecordingLogger


class RemoteOperator:
    """Has the methods of `Operator`. Each call sends the model's events to the process, and takes its changes back."""

    def __init__(self, processes: Processes, location: str, clock: Clock, model: Model, random: Random) -> None:
        self._process = processes.start(attend, location, random.getrandbits(32))
        self._clock = clock
        self._model = model

    def __getattr__(self, method: str) -> Any:
        def call(*arguments: object) -> object:
            self._process.send((method, arguments, self._model.events, self._clock.ahead_seconds))
            reply: Any = self._process.receive()
            result, self._model.events, trace = reply
            self._model.trace += trace
            return result

        return call


def _adapt_to_rc6() -> None:
    """Supply the first argument that `resolve_all` had in 1.0.0rc6, if this process runs that version."""
    if "name" in inspect.signature(Admin.resolve_all).parameters:
        patch.object(Admin, "resolve_all", partialmethod(Admin.resolve_all, None)).start()


def attend(location: str, seed: int) -> None:
    _adapt_to_rc6()
    clock, random = Clock(), Random(seed)
    with journal.open(location, clock=clock, logger=RecordingLogger()) as j:
        while True:
            message: Any = receive_from_parent()
            model = Model()
            method, arguments, model.events, clock.ahead_seconds = message
            result = getattr(Operator(j, model, random), method)(*arguments)
            send_to_parent((result, model.events, model.trace))


def create_journal(location: str) -> None:
    journal.open(location).close()


def find_library() -> Path:
    return Path(journal.__file__).parent
