"""The forms with which an operator handles an incident, without a browser."""

import html
import json
import re
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import Any

import httpx

import journal
from tests.integration.ui.support import JARGON, mounted
from tests.support.incident import Invoices
from tests.support.operators import BY
from tests.support.restored_payouts import RestoredPayouts

FAILED = "effects?failed=1"
PAUSE = "pause?name=collect"


class Form:
    """The first form of a page that changes something, filled in as a browser would."""

    def __init__(self, client: httpx.Client, path: str, **chosen: str) -> None:
        self._client = client
        self.page = client.get(path).raise_for_status()
        target, body = re.findall(r'method="post" action="([^"]+)"(.*?)</form>', self.page.text, re.DOTALL)[0]
        self.url = self.page.url.join(html.unescape(target))
        self.choices = re.findall(r'type="radio" name="action" value="([^"]+)"', body)
        inputs = re.findall(r'type="(?:hidden|checkbox)" name="(\w+)" value="([^"]*)"', body)  # All rows are selected.
        self.data = {name: html.unescape(value) for name, value in inputs} | {"reason": "ticket 12", **chosen}

    def send(self, **options: Any) -> httpx.Response:
        return self._client.post(self.url, **{"data": self.data, "follow_redirects": True, **options})


def test_bulk_form_applies_only_to_the_effects_that_it_showed(invoices: Invoices) -> None:
    invoices.fail("in-1", "in-2", "in-3", failure=PermissionError)
    with mounted(invoices.j, allow_writes=True) as client:
        form = Form(client, FAILED)
        invoices.admin.resolve(("charge", "in-3"), journal.Accepted("by hand"), **BY)
        invoices.fail("in-4", failure=PermissionError)

        answer = " ".join(form.send().text.split())
        assert "Queued 2 effects to be sent again. Left out 1 effect that had changed" in answer
        invoices.recover()
        assert form.send().status_code == 409
    assert invoices.charges == ["in-1", "in-2"]


def test_each_form_acts_once_and_only_for_its_own_writable_site(invoices: Invoices) -> None:
    duplicate = f"effect?key={json.dumps(invoices.duplicate('twice'))}"
    invoices.fail("a", failure=PermissionError)
    invoices.fail("b")
    j = invoices.j
    actions = [
        (FAILED, "resend"),
        (duplicate, "acknowledge"),
        (PAUSE, "pause"),
        (PAUSE, "resume"),
        ('effect?key=["charge","b"]', "resend"),
    ]
    with mounted(j, allow_writes=True) as client, mounted(j) as reader:
        for path, action in actions:
            form = Form(client, path, action=action)
            head = j.head()
            assert form.send(headers={"Origin": "https://evil.example"}).status_code == 403
            assert form.send(data=form.data | {"reason": " "}).status_code == 400
            assert form.send(data=form.data | {"action": "erase"}).status_code == 400
            assert reader.post(form.url.copy_with(port=reader.base_url.port), data=form.data).status_code == 403
            assert 'method="post"' not in reader.get(path).text
            assert j.head() == head, path

            assert 'role="status"' in form.send().raise_for_status().text
            invoices.clock.advance(1)
            head, repeated = j.head(), form.send()
            assert (repeated.status_code, j.head()) == (409, head), path
        assert re.search("Duplicate acknowledged.*ticket 12", client.get(duplicate).text, re.DOTALL)
    invoices.recover()
    status = invoices.admin.status()
    assert (status.uncertain, status.duplicates, status.pauses) == (0, 0, [])
    assert invoices.charges == ["twice", "a", "b"]


def test_old_page_does_not_end_a_later_pause(invoices: Invoices) -> None:
    invoices.fail("a")
    invoices.admin.pause("collect", **BY)
    with mounted(invoices.j, allow_writes=True) as client:
        resume = Form(client, PAUSE)
        invoices.admin.resume("collect", **BY)
        invoices.clock.advance(1)
        invoices.admin.pause("collect", **BY)

        assert resume.send().status_code == 409
    assert len(invoices.admin.status().pauses) == 1


def test_form_resolves_only_the_selected_effects_of_its_own_list(invoices: Invoices) -> None:
    invoices.fail("in-1", "in-2", failure=PermissionError)
    invoices.fail("in-3")
    (uncertain,) = invoices.admin.attention()
    with mounted(invoices.j, allow_writes=True) as client:
        form = Form(client, FAILED)
        _, second = json.loads(form.data.pop("all"))
        assert "nothing is selected" in form.send().text

        answer = form.send(data=form.data | {"row-1": second, "row-2": uncertain.record.position})

    assert "Queued 1 effect to be sent again. Left out 1 effect" in " ".join(answer.text.split())
    invoices.recover()
    assert invoices.charges == ["in-2"]


def test_effect_that_is_running_or_has_succeeded_cannot_be_resent(tmp_path: Path) -> None:
    forms = []
    with journal.open(tmp_path, create=True) as j, mounted(j, allow_writes=True) as client:

        def send() -> str:
            forms.append(Form(client, 'effect?key="mail"'))
            assert "The oldest running" in client.get("").text
            return "too large" * 2**16

        j.append("orders", 1, op_id="1")
        j.recover("mails", intents=lambda _: [journal.Intent("mail", run=send, idempotent=False)])
        forms.append(Form(client, 'effect?key="mail"'))

    assert [form.choices for form in forms] == [["accepted", "uncertain"]] * 2
    assert "is in flight in process" in forms[0].page.text
    assert "an attempt succeeded" in forms[1].page.text


def test_restore_is_reviewed_and_confirmed(invoices: Invoices, tmp_path: Path) -> None:
    invoices.submit("a", "b")
    invoices.j.store.backup(tmp_path / "copy")
    with journal.open(tmp_path / "copy") as j, mounted(j, allow_writes=True) as client:
        assert "Review the restore" in client.get("").text
        form = Form(client, "restore")
        assert form.send(data=form.data | {"position": "an earlier restore"}).status_code == 409
        assert form.send(headers={"Origin": "https://evil.example"}).status_code == 403
        assert j.admin.status().restore_unconfirmed

        assert "The restore was confirmed" in form.send().text
        assert not j.admin.status().needs_operator


def test_logged_successes_are_passed_with_a_form(tmp_path: Path) -> None:
    payouts = RestoredPayouts(tmp_path, tmp_path / "copy")
    with journal.open(tmp_path / "copy") as j, mounted(j, allow_writes=True) as client:
        j.admin.confirm_restored(logs=[payouts.log], actor="ann", reason="restored")
        assert payouts.recover(j).stopped
        assert "Pass the logged successes" in client.get("").text
        assert "the old logs show as succeeded" in client.get("consumer?name=payouts").text

        form = Form(client, "restore")
        assert form.send(data=form.data | {"position": "an earlier restore"}).status_code == 409
        assert "Consumers continue" in form.send().text

        assert payouts.recover(j).uncertain == 36


def test_window_is_shown_and_found_results_are_accepted(tmp_path: Path) -> None:
    with journal.open(tmp_path / "live", create=True) as j:
        j.store.backup(tmp_path / "copy")
    with journal.open(tmp_path / "copy", grace=0) as j, mounted(j, allow_writes=True) as client:
        j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
        for to in ("ann", "ben", "cat"):
            j.effect(("mail", to), run=lambda: "sent again", reconcile=partial(str, f"<b>{to}"))
        assert "looked up before they run" in client.get("").text

        first = j.admin.attention()[0].record.key
        one = Form(client, f"effect?key={json.dumps(first)}", action="as-found")
        assert "The found result was accepted" in one.send().text
        rest = Form(client, "effects", action="as-found")
        assert one.choices[0] == rest.choices[0] == "as-found"
        assert "&lt;b&gt;ben" in rest.page.text
        assert "Resolved 2 effects" in rest.send().text
        assert rest.send().status_code == 409
        assert [each.proof for each in j.effects(phase="accepted")] == ["<b>ann", "<b>ben", "<b>cat"]


def test_interrupted_direct_call_is_listed_and_resolved(tmp_path: Path) -> None:
    script = "import os, sys, journal; journal.open(sys.argv[1], create=True).run_effect('mail', lambda: os._exit(9))"
    assert subprocess.run([sys.executable, "-c", script, tmp_path], check=False).returncode == 9
    with journal.open(tmp_path, create=True) as j, mounted(j, allow_writes=True) as client:
        for path in ("", "effects", "effects?all=1", 'effect?key="mail"'):
            page = client.get(path).text
            assert ("was interrupted" in page, JARGON.findall(page)) == (True, []), path

        Form(client, 'effect?key="mail"', action="accepted", result_type="none").send().raise_for_status()
        assert not j.admin.status().needs_operator
