"""The overview page starts with the headline of `journal status`."""

import re
from pathlib import Path

import pytest
from starlette.testclient import TestClient

from journal.ui import create_app
from tests.support.five_states import STATES


@pytest.mark.parametrize(
    "state, tone, headline",
    [
        ("healthy", "accepted", "No action required."),
        ("uncertain_effect", "failed", "Action required: 1 uncertain effect, 1 stuck consumer."),
        ("failing_timer", "failed", "Action required: 1 failing timer."),
        ("restore", "failed", "Action required: unconfirmed restore."),
    ],
)
def test_overview_sums_up_the_state(tmp_path: Path, state: str, tone: str, headline: str) -> None:
    with (
        STATES[state](tmp_path) as j,
        TestClient(create_app(j, authorize=lambda _: "ann"), base_url="http://localhost") as site,
    ):
        overview = site.get("/").text

    assert re.findall(r'class="headline (\w+)">(.*?)<', overview) == [(tone, headline)]
