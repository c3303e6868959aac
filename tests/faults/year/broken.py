"""The service without the safeguard that `PLANTED_BUG` names."""

import os
from collections.abc import Iterator
from typing import Any
from unittest import mock

from tests.faults.year import service

api = service.api


def find_no_restore(_execution: object) -> Iterator[None]:
    yield from ()


BUGS: dict[str, Any] = {
    "no-check-in-the-effect": mock.patch.object(service, "require_subscription"),
    "time-ignores-a-restore": mock.patch(
        "journal.app._engine.running.execution.Execution.unconfirmed_restore", find_no_restore
    ),
}
BUGS[os.environ["PLANTED_BUG"]].start()
