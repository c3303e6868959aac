"""Run the monitoring guide's setup for Sentry with the real SDK."""

import json
import os
import pathlib
import subprocess
import sys

import pytest

from tests.integration.docs.pages import ROOT, write_files

# Sentry would import every library that it has an integration for, and the `dev` group has several large ones.
SETUP = """
import functools, json, queue
import journal, sentry_sdk
sentry_sdk.init = functools.partial(sentry_sdk.init, auto_enabling_integrations=False)
import tracking
"""

PROGRAM = """
events = queue.Queue()
sentry_sdk.get_client().options["before_send"] = lambda event, hint: events.put(event)

def charges(event):
    return [journal.Intent("charge", run=lambda: 1 / 0, idempotent="forever")]

with journal.open(":memory:") as j:
    j.append("orders", 7, op_id="7")
    retry = journal.Retry(initial=0.001)
    with j.consumer("charges", intents=charges, start="beginning", retry=retry):
        print(json.dumps(events.get(timeout=60)))
"""


def test_stuck_consumer_reaches_sentry(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "docs/operate/monitor.md")

    printed = subprocess.check_output([sys.executable, "-c", SETUP + PROGRAM], env=os.environ | {"SENTRY_DSN": ""})

    consumer = json.loads(printed)
    assert consumer["logentry"]["message"].startswith("consumer_stuck")
    assert consumer["extra"]["attempt"] == 10
    assert "ZeroDivisionError" in consumer["extra"]["error"]
    assert "ZeroDivisionError" in consumer["extra"]["traceback"]
    assert sum(each["message"].startswith("consumer_failed") for each in consumer["breadcrumbs"]["values"]) == 9


FAILS_ONCE = """
events = []
sentry_sdk.get_client().options["before_send"] = lambda event, hint: events.append(event)

def charge():
    if not events:
        raise TimeoutError("no answer")

def charges(event):
    return [journal.Intent("charge", run=charge, idempotent="forever")]

with tracking.open_journal(":memory:") as j, j.consumer("charges", intents=charges, retry=journal.Retry(initial=0.001)):
    j.wait_for_cursor("charges", j.append("orders", 7, op_id="7").position)
print(json.dumps(events))
"""


def test_first_failure_reaches_sentry_with_its_stack(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "docs/operate/monitor.md")

    printed = subprocess.check_output([sys.executable, "-c", SETUP + FAILS_ONCE], env=os.environ | {"SENTRY_DSN": ""})

    (event,) = json.loads(printed)
    original = event["exception"]["values"][0]
    assert (original["type"], original["value"]) == ("TimeoutError", "no answer")
    innermost = original["stacktrace"]["frames"][-1]
    assert innermost["function"] == "charge"
    assert "vars" not in innermost


TAGS_IN_TWO_WORKERS = """
import threading

events = queue.Queue()
sentry_sdk.get_client().options["before_send"] = lambda event, hint: events.put(event)
has_tagged = {"ann": threading.Event(), "bob": threading.Event()}

def charge(customer):
    sentry_sdk.set_tag("customer", customer)
    has_tagged[customer].set()
    if customer == "ann":
        has_tagged["bob"].wait(60)
        raise LookupError(customer)

def charges(event):
    return [journal.Intent(event.effect_key("charge"), lambda: charge(event.stream), permanent=LookupError)]

with tracking.open_journal(":memory:") as j, j.consumer("charges", intents=charges, concurrency=2):
    j.append("ann", 7, op_id="7")
    has_tagged["ann"].wait(60)
    j.append("bob", 8, op_id="8")
    while "exception" not in (event := events.get(timeout=60)):
        pass
print(json.dumps(event))
"""


def test_tag_of_one_worker_labels_the_error_of_another(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "docs/operate/monitor.md")

    program = SETUP + TAGS_IN_TWO_WORKERS
    event = json.loads(subprocess.check_output([sys.executable, "-c", program], env=os.environ | {"SENTRY_DSN": ""}))

    assert (event["exception"]["values"][0]["value"], event["tags"]["customer"]) == ("ann", "bob")
