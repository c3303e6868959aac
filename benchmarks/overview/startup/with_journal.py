"""Append an event to the journal in a directory, recover, and print the events that were sent."""

import logging
import sys
from typing import Any
from uuid import uuid4

import journal


def main(directory: str, log_file: str | None = None) -> None:
    """Run the program. With `log_file`, write the INFO lines to that file."""
    if log_file:
        logging.basicConfig(filename=log_file, level=logging.INFO)
    else:
        logging.basicConfig(level=logging.ERROR)
    sent: list[Any] = []

    def intents(event: journal.Committed) -> list[journal.Intent]:
        return [journal.Intent(event.effect_key("send"), run=lambda: sent.append(event.data), reconcile=lambda: None)]

    with journal.open(directory, create=True) as j:
        j.append(str(uuid4()), "started", op_id="1")
        j.recover("mail", intents=intents, start="beginning")
        print(*sent, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
