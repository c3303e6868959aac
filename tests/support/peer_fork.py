"""The program from which `Peer` forks its processes."""

import gc
import json
import os
import sys
import warnings

import structlog  # noqa: F401 - preloaded; the library imports it when a journal opens

from tests.support.peer_main import SCENARIOS

gc.freeze()  # A collection in a child would copy every shared page.


def main(scenario: str, arguments: str, commands: str, messages: str) -> None:
    """Run a scenario with the named pipes `commands` and `messages` as its standard input and output."""
    warnings.simplefilter("error")
    for path, flags, standard in ((commands, os.O_RDONLY, 0), (messages, os.O_WRONLY, 1)):
        descriptor = os.open(path, flags)
        os.dup2(descriptor, standard)
        os.close(descriptor)
    sys.stdin = os.fdopen(0, closefd=False)  # multiprocessing has replaced it with the null device.
    SCENARIOS[scenario](**json.loads(arguments))
