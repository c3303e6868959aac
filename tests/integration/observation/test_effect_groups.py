"""Which effects share a group, and so get one answer."""

from pathlib import Path
from typing import Any

import pytest

import journal
from tests.support.stubs import Stub

KEYS: dict[str, Any] = {
    "effect_key": lambda event: event.effect_key(event.data),
    "tuple": lambda event: (event.data, event.op_id),
    "string": lambda event: f"{event.data}-{event.op_id}",
}


@pytest.mark.parametrize("store, kind", [*(("lmdb", kind) for kind in KEYS), ("postgres", "effect_key")])
def test_group_has_one_consumer_and_action(
    request: pytest.FixtureRequest, tmp_path: Path, store: str, kind: str
) -> None:
    def intents(event: journal.Committed) -> list[journal.Intent]:
        return [
            journal.Intent(KEYS[kind](event), Stub(TimeoutError()), idempotent=False, grace=0, on_uncertain="continue")
        ]

    with journal.open(tmp_path if store == "lmdb" else request.getfixturevalue("postgres_url"), create=True) as j:
        j.append_all("shop", [("1", "s3_upload"), ("2", "s3_upload"), ("3", "ec2_start")])
        j.append("outlet", "s3_upload", op_id="4")
        for name in ["shop", "outlet"] * 4:
            j.recover(name, stream=name, intents=intents, start="beginning")

        groups = {each.op_id: each.group for each in j.admin.attention()}

    assert groups["1"] == groups["2"]
    assert len({groups["1"], groups["3"], groups["4"]}) == 3
