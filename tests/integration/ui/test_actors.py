"""The commands and the pages say who has appended each event, and do not blame an actor for a deadline."""

import re
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path

import pytest

import journal
from journal import Transaction
from journal._base.codec.keys import encode_key
from journal._base.format.records import COMMAND_KEY_PART
from journal._base.support.sizes import OP_ID_BYTES_MAX, STREAM_BYTES_MAX
from journal._engine.effects.steps import step_row_keys
from journal.testing import ManualClock, pass_time
from tests.integration.ui.support import mounted
from tests.support.cli import run, run_json
from tests.support.rows import commit

AUTHORS = {
    "named": "a timer set by ann",
    "unnamed": "a timer set by ann",
    "scheduled": "a timer set by bob",
    "daily": "a timer",
    "hourly": "a timer",
    "appended": "eve",
    "commanded": "eve",
}


def set_timers(tx: Transaction) -> None:
    tx.schedule("named", 1, name="expiry", after=timedelta(minutes=15))
    tx.schedule("unnamed", 1, after=timedelta(minutes=15))


def append_one(tx: Transaction) -> None:
    tx.append("commanded", 1)


@pytest.fixture
def location(new_journal_location: Callable[[], str]) -> str:
    """Return a journal that has the streams of `AUTHORS`."""
    location, clock = new_journal_location(), ManualClock()
    with journal.open(location, create=True, clock=clock) as j:
        j.execute(set_timers, key="set", actor="ann")
        j.schedule("scheduled", 1, op_id="expiry", after=timedelta(minutes=15), actor="bob")
        j.cron("daily", 1, "0 3 * * *", name="report", timezone="UTC")
        j.cron("hourly", 1, "0 */12 * * *", name="sweep", timezone="UTC")
        pass_time(j, clock, timedelta(days=1))
        # These two have the IDs of other streams' timers.
        j.append("appended", 1, op_id="expiry", actor="eve")
        j.execute(append_one, key=next(iter(j.read("daily"))).op_id, actor="eve")
    return location


def test_show_lists_the_author_of_each_event_of_a_stream(location: str) -> None:
    for stream, author in AUTHORS.items():
        assert f"  {author}  " in run("show", location, stream).stdout
        event = run_json("show", location, stream)[-1]["events"][0]
        assert event["via"] == (None if author == "eve" else "timer")


def test_history_of_an_id_marks_only_the_event_of_the_timer(location: str) -> None:
    (document,) = run_json("show", location, "expiry")
    events = [entry["fields"] for entry in document["timeline"]]

    assert [(event["actor"], event.get("via")) for event in events] == [("bob", "timer"), ("eve", None)]
    assert run("show", location, "expiry").stdout.count('via "timer"') == 1


def test_page_of_a_stream_names_the_author_of_each_event(location: str) -> None:
    with journal.open(location) as j, mounted(j) as client:
        for stream, author in AUTHORS.items():
            text = client.get("stream", params={"name": stream}).text.replace("<bdi>", "").replace("</bdi>", "")
            assert f" by {author} · position" in text


def test_search_names_the_author_of_each_event(location: str) -> None:
    with journal.open(location) as j, mounted(j) as client:
        (scheduled,) = j.read("scheduled")
        by_id, by_position = (
            re.sub("<.*?>", "", client.get("search", params={"q": text}).text)
            for text in ("expiry", scheduled.position)
        )

    assert "in appended by eve" in by_id
    assert "in scheduled by a timer set by bob" in by_id
    assert "in scheduled by a timer set by bob" in by_position


def test_log_marks_only_the_events_of_timers(location: str) -> None:
    events = [entry for entry in run_json("log", location) if entry["kind"] == "operation"]

    assert {event["stream"]: event.get("via") for event in events} == {
        stream: None if author == "eve" else "timer" for stream, author in AUTHORS.items()
    }
    assert re.search("actor=bob .* via=timer", run("log", location, "--stream=scheduled").stdout)


def test_event_with_the_longest_stream_and_id_is_shown(location: str) -> None:
    stream = "s" * STREAM_BYTES_MAX
    with journal.open(location) as j:
        j.append(stream, 1, op_id="i" * OP_ID_BYTES_MAX, actor="eve")

    assert run_json("show", location, stream)[0]["events"][0]["via"] is None


def test_damaged_step_does_not_hide_the_events_of_a_stream(tmp_path: Path) -> None:
    step_key = encode_key((COMMAND_KEY_PART, "journal.schedule/5:order/1/expiry"))
    with journal.open(tmp_path, create=True) as j:
        j.append("order", 1, op_id="expiry", actor="eve")
        commit(j, rows=[(key, b"damaged") for key in step_row_keys(step_key)])

    assert run_json("show", tmp_path, "order")[0]["events"][0]["actor"] == "eve"
