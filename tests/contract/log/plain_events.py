"""Events whose classes have no stored name."""

import re
from collections.abc import Callable
from typing import Any

import journal
from tests.support.models import dataclass

Open = Callable[..., journal.Journal]
NOTE = (str, "")

Deposited = dataclass("Deposited", cents=int)
Noted = dataclass("Deposited", cents=int, note=NOTE)
Withdrawn = dataclass("Withdrawn", cents=int)


def store(open_journal: Open, *events: Any) -> None:
    """Store events in a release that declares only their class."""
    with open_journal(events=type(events[0])) as j:
        j.append_all(f"account-{j.head()}", [(str(number), event) for number, event in enumerate(events)])


def printed_upcast(message: object) -> Any:
    (code,) = re.findall(r"add upcast=(\{.*? old\})", str(message))
    return eval(code)
