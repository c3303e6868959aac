"""`journal show` and the pages have the idempotency keys of effects, and list effects in the order of their start."""

import json
from pathlib import Path

import journal
from journal import Committed, Intent, current_attempt
from tests.integration.ui.support import mounted
from tests.support.cli import run, run_json

ACTIONS = ["reserve", "charge", "mail"]
"""In the order in which they run, which is not that of their keys."""


def in_order_of(text: str, parts: list[str]) -> list[str]:
    return sorted(parts, key=text.index)


def test_effects_of_an_event_are_shown_in_order_with_the_keys_that_they_sent(tmp_path: Path) -> None:
    sent: list[str] = []

    def send() -> None:
        sent.append(current_attempt().idempotency_key)

    def intents(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key(action), send, idempotent=False) for action in ACTIONS]

    with journal.open(tmp_path / "shop", create=True) as j, mounted(j) as client:
        key = json.dumps(j.append("orders", 7, op_id="7").effect_key("charge"))
        j.recover("orders", intents=intents)
        effect_page = client.get("effect", params={"key": key}).text
        stream_page = client.get("stream?name=orders").text

    assert sent[1] in effect_page
    assert in_order_of(effect_page.partition("Effects of this event")[2], ACTIONS) == ACTIONS
    assert in_order_of(stream_page, ACTIONS) == ACTIONS
    assert in_order_of(run("show", tmp_path / "shop", "7").stdout, sent) == sent
    (shown,) = run_json("show", tmp_path / "shop", "7")
    assert in_order_of(json.dumps(shown), sent) == sent
    assert run_json("show", tmp_path / "shop", key)[0]["idempotency_key"] == sent[1]
