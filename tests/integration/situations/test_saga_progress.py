"""What `journal show` and the stream's page say about a saga."""

import json
import re
from datetime import timedelta

import pytest
from starlette.testclient import TestClient

import journal
from journal.testing import ManualClock
from journal.ui import create_app
from tests.integration.situations.orders import ORDER, STREAM, Provider
from tests.support.cli import run
from tests.support.operators import BY

UNDONE_STEPS = {
    "reserve": "accepted",
    "charge": "accepted",
    "ship": "declined",
    "invoice": "not-started",
    "undo charge": "accepted",
    "undo reserve": "accepted",
    "apologize": "accepted",
}


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def location(request, tmp_path):
    return tmp_path / "journal" if request.param == "lmdb" else request.getfixturevalue("new_postgres_url")()


def show(location, provider, then=lambda j, saga, clock: None, *, has_wait=False):
    """Run a saga, check that all displays agree, and return its status, step, reason and steps."""
    saga, clock = provider.saga(has_wait=has_wait), ManualClock()
    with journal.open(location, create=True, state=saga.reducer, clock=clock, grace=0) as j:
        saga.start(j, "7", ORDER)
        saga.recover(j)
        then(j, saga, clock)
        site = TestClient(create_app(j, authorize=lambda _: "olga"), "http://localhost")
        page = site.get("/stream", params={"name": STREAM}).raise_for_status().text
    text = run("show", location, STREAM).stdout
    output = run("show", location, STREAM, "--json").stdout
    shown = json.loads(output[output.rindex("{", 0, output.index('"events"')) :]).get("saga")
    if shown is None:
        assert "Saga '" not in text
        assert "The saga is" not in page
        return None

    card = " ".join(re.sub("<[^>]+>", " ", page.partition("The saga is")[2].partition("</section>")[0]).split())
    assert f"Saga {STREAM!r} is {shown['status']}" in text
    assert card.startswith(shown["status"])
    assert "<script>" not in page.partition("The saga is")[2].partition("</section>")[0]
    assert (shown["reason"] or "") in text
    assert (shown["reason"] or "") in card.replace("&lt;", "<").replace("&gt;", ">")
    for step in shown["steps"]:
        assert re.search(rf"^{step['name']} +{step['state']} ", text, re.MULTILINE)
        assert f"{step['state']} {step['name']}" in card
    return shown["status"], shown["step"], shown["reason"], {each["name"]: each["state"] for each in shown["steps"]}


def test_running_saga_shows_the_step_that_fails(location):
    status, step, reason, steps = show(location, Provider(charge="down"))

    assert (status, step, reason) == ("running", "charge", None)
    assert list(steps.values()) == ["accepted", "failed", "not-started", "not-started", "not-started"]


def test_waiting_saga_shows_its_wait(location):
    status, step, _, steps = show(location, Provider(), has_wait=True)

    assert (status, step, steps["approval"]) == ("waiting", "approval", "waiting")


def test_cancelled_saga_shows_its_reason_as_text_and_the_undos_that_are_left(location):
    def cancel(j, saga, _):
        saga.cancel(j, "7", "<script>too slow")
        saga.recover(j)

    status, step, reason, steps = show(location, Provider(refund="declined"), cancel, has_wait=True)

    assert (status, step, reason) == ("undoing", None, "<script>too slow")
    assert (steps["approval"], steps["undo charge"], steps["undo reserve"]) == ("unanswered", "failed", "not-started")


@pytest.mark.parametrize("compacted", [0, 1, 3])
def test_undone_saga_shows_the_decline_even_if_events_are_compacted(location, compacted):
    def compact(j, *_):
        if compacted:
            j.store.compact(STREAM, list(j.read(STREAM))[compacted - 1].position)

    assert show(location, Provider(ship="declined"), compact) == ("undone", "ship", "Declined: no ship", UNDONE_STEPS)


def test_pruned_steps_are_not_shown_as_if_they_had_never_run(location):
    def prune(j, _, clock):
        clock.advance(timedelta(days=400))
        j.store.prune_effects(older_than=timedelta(days=100))

    status, _, _, steps = show(location, Provider(), prune)

    assert (status, set(steps.values())) == ("done", {"pruned"})


def test_erased_saga_shows_no_steps(location):
    assert show(location, Provider(ship="declined"), lambda j, *_: j.admin.erase_stream(STREAM, **BY)) is None


def test_reset_saga_does_not_show_its_old_steps(location):
    def start_again(j, saga, _):
        j.store.reset(STREAM)
        saga.start(j, "7", ORDER)

    assert show(location, Provider(), start_again) is None


@pytest.mark.parametrize("event", ["placed", {"type": "order started", "plan": "gold"}, {"type": "order started"}])
def test_other_stream_is_not_taken_for_a_saga(tmp_path, event):
    with journal.open(tmp_path / "journal", create=True) as j:
        j.append(STREAM, event, op_id="started")

    assert run("show", tmp_path / "journal", STREAM).stdout.startswith("Latest events")
