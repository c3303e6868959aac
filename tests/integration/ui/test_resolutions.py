"""The command line and the pages say whether a resolution sends an effect, and that is what happens."""

import html
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect
from starlette.testclient import TestClient

import journal
from journal import Accepted, Committed, Intent
from journal.ui import create_app
from tests.integration.ui.support import mounted
from tests.support.cli import run
from tests.support.operators import BY
from tests.support.payouts import Payouts

ANSWERS = {
    "accepted": ["--accepted", '"done"'],
    "uncertain": ["--uncertain"],
    "not-performed": ["--not-performed", "checked"],
    "resend": ["--not-performed", "checked", "--resend"],
}
EITHER = {"not-performed", "resend"}
SENT_BY_CONSUMER = {
    "stopped": EITHER,
    "parked": {"resend"},
    "refused": {"resend"},
    "queued": EITHER,
    "failed-retry": {"resend"},
    "behind-failed-retry": {"resend"},
    "dismissed": set(),
    "gone": set(),
}
"""For each state of an event, the resolutions after which its effect is sent."""


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.slow(nightly=True))])
def location(request: pytest.FixtureRequest, tmp_path: Path) -> Path | str:
    return tmp_path if request.param == "lmdb" else request.getfixturevalue("postgres_url")


def fail_payout(payouts: Payouts, state: str) -> Committed:
    """Leave Ann's payout in a state of `SENT_BY_CONSUMER`."""
    admin = payouts.j.admin
    if state == "failed-retry":
        return payouts.fail_retries("ann")
    if state == "behind-failed-retry":
        payouts.fail_retries("bob")
    if state in ("stopped", "parked", "queued"):
        payouts.unreachable.add("ann")
        event = payouts.sell("ann")
        payouts.j.recover("payouts", intents=payouts.intents, start="beginning")
    else:
        event = payouts.refuse("ann")
    if state in ("parked", "queued"):
        admin.park_event("payouts", event.position, force=True, **BY)
    if state == "queued":
        admin.retry_consumer("payouts", position=event.position, **BY)
    if state == "dismissed":
        admin.dismiss_event("payouts", event.position, **BY)
    if state == "gone":
        payouts.j.store.compact("sales", event.position, past_failures=True)
    return event


def answer_command(location: Path | str, key: journal.Key, answer: str) -> list[object]:
    """Return the command for the effect's current position."""
    with journal.open(location, create=True) as j:
        record = j.get_effect(key)
    assert record
    return ["resolve", location, json.dumps(key), *ANSWERS[answer], "--at", record.position, "--reason", "checked"]


def answer_twice(location: Path | str, key: journal.Key, answer: str) -> str:
    """Return what the command has promised, and check that the page and the dry run agree."""
    with journal.open(location, create=True) as j:
        site = create_app(j, authorize=lambda _: "ana", allow_writes=True)
        text = TestClient(site, base_url="http://localhost").get("/effect", params={"key": json.dumps(key)}).text
        may_have_happened = j.admin.describe_effect(key).may_have_happened
    labels = dict(re.findall(r'name="action" value="([\w-]+)" required>\s*(.*)', html.unescape(text)))
    command = answer_command(location, key, answer)
    preview = run(*command, "--dry-run")
    if preview.exit_code:
        assert answer not in labels
        return ""
    (promise,) = re.findall("It will .*", preview.stderr)
    if answer == "uncertain" and not may_have_happened:
        assert answer not in labels
    else:
        # If two answers have the same consequence, the page offers one of them.
        label = labels.get(answer) or next(labels[other] for other in EITHER if other in labels)
        assert promise in label
        assert (": resend" in label) == ("will be sent" in promise)

    result = run(*command)
    assert (result.exit_code, promise in result.stderr) == (0, True)
    run(*answer_command(location, key, answer))
    return str(promise)


@pytest.mark.parametrize("answer", ANSWERS)
@pytest.mark.parametrize("state", SENT_BY_CONSUMER)
def test_consumer_sends_what_the_label_says(location: Path | str, state: str, answer: str) -> None:
    """A resolution that only records an outcome must not make a waiting consumer send the effect."""
    with journal.open(location, create=True) as j:
        key = fail_payout(Payouts(j), state).effect_key("pay")

    promise = answer_twice(location, key, answer)

    with journal.open(location) as j:
        payouts = Payouts(j)
        if "once the failed retry at position 1 has run" in promise:
            assert payouts.recover() == []
            (failed,) = j.admin.attention()
            j.admin.resolve(failed.record.key, Accepted(None), expected_position=failed.record.position, **BY)
            j.admin.dismiss_event("payouts", 1, **BY)
        payouts.recover()
    assert payouts.done.count("pay ann") == ("will be sent" in promise) == (answer in SENT_BY_CONSUMER[state])

    run(*answer_command(location, key, answer))
    with journal.open(location) as j:
        assert Payouts(j).recover() == []


def test_later_events_are_shown_before_a_resend(location: Path | str) -> None:
    with journal.open(location, create=True) as j, mounted(j, allow_writes=True) as client:
        key = Payouts(j).refuse("ann").effect_key("pay")
        j.append("other", "unrelated", op_id="unrelated")
        assert "later event" not in client.get("effect", params={"key": json.dumps(key)}).text
        j.append("sales", "cancelled", op_id="cancellation")
        assert "1 later event" in client.get("effect", params={"key": json.dumps(key)}).text
        assert "such as a cancellation" in client.get("effects?failed=1").text

    options = re.findall(r"1 later event:\n.* (--stream.*)", run("show", location, json.dumps(key)).stdout)[0]
    assert "cancellation" in run("log", location, *options.split()).stdout
    group = ["resolve", location, "--all", "--failed", "--error", "Closed", "--dry-run"]
    assert re.search(r"later events.*\n.* 1 +\S*AccountClosed", run(*group).stdout)
    assert "such as a cancellation" in run(*group, *ANSWERS["resend"]).stderr


def test_resolution_for_a_failed_retry_counts_those_that_wait(location: Path | str) -> None:
    with journal.open(location, create=True) as j:
        key = Payouts(j).fail_retries("ann", "bob", "cy").effect_key("pay")

    assert "blocks 2 queued events" in run(*answer_command(location, key, "accepted")).stderr
    with journal.open(location) as j, mounted(j) as client:
        assert "blocks 2 queued events" in client.get("effect", params={"key": json.dumps(key)}).text


@dataclass
class Machine:
    id: str


def provision(j: journal.Journal) -> int:
    """Run a consumer whose creation of a machine times out. Return the number of effects that it has run."""

    def create() -> Machine:
        raise TimeoutError

    def intents(_event: Committed) -> Iterator[Intent]:
        yield Intent("create", create, idempotent=False, returns=Machine)
        created = j.get_effect("create")
        assert created
        yield Intent(("mail", Machine(**created.proof).id), dict, idempotent=False)

    return j.recover("machines", intents=intents).ran


def give_wrong_result(j: journal.Journal) -> None:
    j.append("orders", "ann", op_id="order")
    provision(j)
    j.admin.resolve("create", Accepted("vm-28"), **BY)
    with pytest.raises(TypeError, match="must be a mapping"):
        provision(j)


def test_wrong_result_is_corrected_by_a_command_with_its_position(location: Path | str) -> None:
    with journal.open(location, create=True) as j:
        give_wrong_result(j)
    command = ["resolve", location, "create", "--accepted", '{"id": "vm-28"}', "--reason", "typo"]

    refused = run(*command)
    assert refused.exit_code == 2
    assert "can run again" in run(*command, *refused.stderr.split()[-2:]).stderr

    with journal.open(location) as j:
        assert provision(j) == 1


@pytest.mark.needs("chromium")
def test_wrong_result_is_corrected_in_the_form(page: Page, location: Path | str) -> None:
    with journal.open(location, create=True) as j, mounted(j, allow_writes=True) as client:
        give_wrong_result(j)

        page.goto(f'{client.base_url}effect?key="create"')
        page.get_by_label("that effect can run again").check()
        page.get_by_label("Receipt or result").fill('{"id": "vm-28"}')
        page.get_by_label("Store it as").select_option("json")
        page.get_by_label("Reason").fill("typo")
        page.get_by_role("button", name="Record outcome").click()
        expect(page.get_by_role("status")).to_contain_text("accepted")

        assert provision(j) == 1
