"""The overview page and `journal status` sum up a journal in the same words."""

import re
from pathlib import Path

import pytest
from starlette.testclient import TestClient

from journal.ui import create_app
from tests.support.cli import run
from tests.support.five_states import STATES


@pytest.mark.parametrize("state", ["healthy", "uncertain_effect", "failing_timer", "restore"])
def test_overview_has_the_headline_of_status(tmp_path: Path, state: str) -> None:
    with STATES[state](tmp_path) as j:
        with TestClient(create_app(j, authorize=lambda _: "ann"), base_url="http://localhost") as site:
            overview = site.get("/").text
        status = run("status", j.path)

    [(tone, headline)] = re.findall(r'class="headline (\w+)">(.*?)<', overview)
    assert headline == status.stdout.splitlines()[0]
    assert tone == ("accepted" if state == "healthy" else "failed")
