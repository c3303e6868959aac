"""The forms with which an operator handles an incident, without a browser."""

import html
import json
import re
import subprocess
import sys
import threading
from contextlib import closing
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest

import journal
from journal import App
from journal.admin import Admin
from tests.integration.ui.support import JARGON, mounted
from tests.support.incident import Collector, abandon_job, handler_of
from tests.support.keys import key_in_job
from tests.support.mailer import BY
from tests.support.restored_payouts import JOB_WORDS, RestoredPayouts

BULK = "bulk?action=retry&label=customer%3Dann"
PAUSE = "pause?kind=effect&name=charge"
SCHEDULE = "schedule?name=nightly"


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


def effect_page(collector: Collector, job_id: str) -> str:
    return f"effect?key={json.dumps(key_in_job(collector.app.journal, 'collect', job_id, 'charge'))}"


def test_bulk_form_applies_only_to_the_jobs_of_its_preview(collector: Collector) -> None:
    collector.park("a", "b", "c")
    collector.park("other", customer="ben")
    with mounted(collector.app, allow_writes=True) as client:
        form = Form(client, BULK)
        collector.admin.cancel("collect", "c", **BY)
        collector.park("later")

        answer = " ".join(form.send().text.split())
        assert "Retried 2 jobs. Skipped 1 job that had changed" in answer
        collector.app.recover()
        assert form.send().status_code == 409
    assert collector.charges == ["a", "b"]


def test_failed_effect_is_recorded_as_done_only_with_a_confirmation(collector: Collector) -> None:
    collector.park("a")
    with mounted(collector.app, allow_writes=True) as client:
        form = Form(client, effect_page(collector, "a"), action="accepted", result='"ch-1"')

        assert (form.send().status_code, collector.statuses()) == (409, {"a": "parked"})
        assert 'name="despite-failure"' in form.page.text
        assert form.send(data=form.data | {"despite-failure": "on"}).status_code == 200


def test_each_form_acts_once_and_only_for_its_own_writable_site(collector: Collector) -> None:
    collector.duplicate("twice")
    collector.park("a")
    collector.park("b", customer="ben")
    collector.park("c", failure=TimeoutError)
    j = collector.app.journal
    chosen = {"jobs?id=b": {"action": "retry"}, "effects": {"action": "resend"}}
    with mounted(j, allow_writes=True) as client, mounted(j) as reader:
        for path in (BULK, effect_page(collector, "twice"), PAUSE, PAUSE, SCHEDULE, *chosen):
            form, head = Form(client, path, **chosen.get(path, {})), j.head()
            assert form.send(headers={"Origin": "https://evil.example"}).status_code == 403
            assert form.send(data=form.data | {"reason": " "}).status_code == 400
            assert form.send(data=form.data | {"action": "erase"}).status_code == 400
            assert reader.post(form.url.copy_with(port=reader.base_url.port), data=form.data).status_code == 403
            assert 'method="post"' not in reader.get(path).text
            assert j.head() == head, path

            assert 'role="status"' in form.send().raise_for_status().text
            collector.clock.advance(1)
            head, repeated = j.head(), form.send()
            assert (repeated.status_code, j.head()) == (409, head), path
    status = collector.admin.status()
    assert (status.parked, status.duplicates, status.pauses, status.pending) == (0, 0, [], 4)


@pytest.mark.parametrize(
    "query", ["label=ann", "customer=ann", "status=stuck", "group=1", "parent=a", "label=a%3D1&label=customer%3Dann"]
)
def test_malformed_filter_is_explained_and_changes_nothing(tmp_path: Path, query: str) -> None:
    collector = Collector(tmp_path)
    collector.submit("a")
    with collector.app.journal as j, mounted(j, allow_writes=True) as client:
        head = j.head()
        data = {"action": "cancel", "reason": "x", "position": head, "count": 1}
        answers = [client.get(f"jobs?{query}"), client.post(f"bulk?action=cancel&{query}", data=data)]

        assert ([answer.status_code for answer in answers], j.head()) == ([400, 400], head)
        assert query.partition("=")[0] in answers[1].text.partition('id="message"')[2]


def test_overview_reports_the_job_of_a_dead_worker_until_it_is_taken_over(tmp_path: Path) -> None:
    abandon_job(tmp_path)
    app = App(tmp_path)
    handler_of(app, name="work")(lambda _: None)
    with app.journal, mounted(app) as client:
        assert "A worker has died and left 1 running job." in client.get("").text
        assert "Its worker has died" in client.get("job?handler=work&id=a").text
        app.recover()
        assert "has died" not in client.get("").raise_for_status().text


def test_diverged_job_shows_both_calls_and_accepts_the_change(collector: Collector) -> None:
    collector.diverge("a")
    with mounted(collector.app, allow_writes=True) as client:
        form = Form(client, "job?handler=collect&id=a", action="accept-changes")
        assert re.search("Recorded, but not reached.*charge.*New.*debit", form.page.text, re.DOTALL)
        form.send().raise_for_status()
    collector.app.recover()
    assert collector.statuses() == {"a": "completed"}


@pytest.mark.parametrize("path", ["jobs", "bulk?action=retry"])
def test_retry_of_several_jobs_accepts_changes_only_if_asked(collector: Collector, path: str) -> None:
    collector.change_argument("a")
    with mounted(collector.app, allow_writes=True) as client:
        for chosen, status in (({}, "parked"), ({"accept-changes": "on"}, "completed")):
            form = Form(client, path, action="retry", **chosen)
            assert 'name="accept-changes"' in form.page.text
            form.send().raise_for_status()
            collector.app.recover()
            assert (collector.statuses(), collector.charges) == ({"a": status}, ["a"])


def test_form_resolves_only_the_effects_of_its_own_function(collector: Collector) -> None:
    collector.park("a", failure=TimeoutError)
    collector.method = "debit"
    collector.park("b", failure=TimeoutError)
    positions = [each.record.position for each in collector.admin.attention()]
    with mounted(collector.app, allow_writes=True) as client:
        form = Form(client, "effects", action="accepted", result='"ch-1"')
        assert json.loads(form.data.pop("all")) == positions[:1]
        assert "nothing is selected" in form.send().text

        answer = form.send(data=form.data | {"all": json.dumps(positions)})

    assert "Resolved 1 effect. Skipped 1 effect" in " ".join(answer.text.split())
    assert [each.name for each in collector.admin.attention()] == ["debit"]


@pytest.mark.parametrize("action,charges", [("accept-changes", 1), ("as-new", 2)])
def test_changed_argument_is_shown_and_accepted(collector: Collector, action: str, charges: int) -> None:
    collector.change_argument("a")
    with mounted(collector.app, allow_writes=True) as client:
        form = Form(client, "job?handler=collect&id=a", action=action)
        assert action in form.choices
        assert "overdue" in form.page.text
        form.send().raise_for_status()
    collector.app.recover()
    assert (collector.statuses(), len(collector.charges)) == ({"a": "completed"}, charges)


def test_acceptance_that_would_park_the_job_again_is_not_offered(tmp_path: Path) -> None:
    app, names, sent = App(tmp_path), ["ann"], []

    @app.effect
    def mail(name: str) -> None:
        sent.append(name)

    @app.handler
    def invite(_: None) -> None:
        for name in names:
            mail(name)
        app.wait_for("go")

    with closing(app), mounted(app, allow_writes=True) as client:
        job = invite.submit(None, id="a")
        app.recover()
        names.insert(0, "bob")
        job.deliver("go")
        app.recover()
        job.retry(accept_changes=True)
        app.recover()

        form = Form(client, "job?handler=invite&id=a", action="as-new")
        assert form.choices == ["retry", "as-new", "cancel"]
        form.send().raise_for_status()
        app.recover()
    assert sent == ["ann", "bob"]


def test_job_is_offered_only_the_actions_that_apply(collector: Collector) -> None:
    collector.due, collector.failure = ["child"], TimeoutError
    collector.nightly.submit(datetime.now(UTC), id="tonight")
    collector.app.recover()
    with mounted(collector.app, allow_writes=True) as client:
        assert Form(client, "job?handler=collect&id=child").choices == ["retry", "cancel"]
        assert "Retry all" not in client.get("jobs?status=parked").text
        parent = Form(client, "job?handler=nightly&id=tonight", action="cancel")
        assert parent.choices == ["cancel", "cancel-all"]
        parent.send().raise_for_status()

        parent = Form(client, "job?handler=nightly&id=tonight", action="cancel-all")
        assert parent.choices == ["cancel-all"]
        assert 'method="post"' not in parent.send().raise_for_status().text
    assert collector.statuses() == {"child": "cancelled"}


def test_effect_that_is_running_or_has_succeeded_cannot_be_resent(tmp_path: Path) -> None:
    app, started, release = App(tmp_path), threading.Event(), threading.Event()

    @app.effect(once_per=lambda name: name)
    def send(name: str) -> str:
        if name == "running":
            started.set()
            release.wait(60)
        return "x" * 2**24

    with app.journal, mounted(app, allow_writes=True) as client:
        with pytest.raises(journal.EffectUnresolvedError):
            send("too large")
        app.handler(name="work")(send).submit("running", id="a")
        with app.worker():
            try:
                started.wait(60)
                forms = [Form(client, f'effect?key=["send","{name}"]') for name in ("running", "too large")]
                assert "1 of 8 slots in use" in client.get("workers").text
                assert "The oldest running call is" in client.get("").text
            finally:
                release.set()

    assert [form.choices for form in forms] == [["accepted", "uncertain"]] * 2
    assert "is in flight in process" in forms[0].page.text
    assert "an attempt succeeded" in forms[1].page.text


def test_job_page_shows_no_duration_for_a_step(tmp_path: Path) -> None:
    app = App(tmp_path)
    double = app.step(name="double")(lambda number: number * 2)
    app.handler(name="work")(double).submit(1, id="a")
    app.recover()

    with app.journal, mounted(app) as client:
        page = client.get("job?handler=work&id=a").text

    assert re.findall(r'>step</span>.*?class="took">(.*?)<', page, re.DOTALL) == [""]


def test_restore_is_reviewed_and_confirmed(collector: Collector, tmp_path: Path) -> None:
    collector.submit("a", "b")
    collector.app.journal.backup(tmp_path / "copy")
    with journal.open(tmp_path / "copy") as j, mounted(j, allow_writes=True) as client:
        assert "Review and confirm the restore" in client.get("").text
        form = Form(client, "restore")
        assert ("2 open jobs" in form.page.text, "charge, debit" in form.page.text) == (True, True)
        assert form.send(data=form.data | {"position": "an earlier restore"}).status_code == 409
        assert form.send(headers={"Origin": "https://evil.example"}).status_code == 403
        assert Admin(j).status().restore_unconfirmed

        assert "The restore was confirmed" in form.send().text
        assert not Admin(j).status().needs_operator


def test_logged_successes_are_passed_on_pages_that_mention_no_jobs(tmp_path: Path) -> None:
    payouts = RestoredPayouts(tmp_path, tmp_path / "copy")
    with journal.open(tmp_path / "copy") as j, mounted(j, allow_writes=True) as client:
        pages = client.get("restore").text
        j.confirm_restored(logs=[payouts.log])
        assert payouts.recover(j).stopped
        for path in ("", "consumer?name=payouts"):
            assert "Pass the logged successes" in client.get(path).text

        form = Form(client, "restore")
        assert form.send(data=form.data | {"position": "an earlier restore"}).status_code == 409
        assert "Consumers continue" in form.send().text

        assert payouts.recover(j).uncertain == 36
        pages += form.page.text + client.get("effects").text
    text = re.sub(r"<(script|style).*?</\1>|<[^>]*>", " ", pages, flags=re.DOTALL)
    assert JOB_WORDS.findall(text) == []


@pytest.mark.parametrize("has_name", [True, False])
def test_window_is_shown_and_found_results_are_accepted(tmp_path: Path, has_name: bool) -> None:
    with journal.open(tmp_path / "live") as j:
        j.backup(tmp_path / "copy")
    with closing(App(tmp_path / "copy", grace=0)) as app, mounted(app, allow_writes=True) as client:

        @app.effect(once_per=lambda to: to)
        def mail(to: str) -> str:
            return "sent again"

        mail.reconcile(lambda to: f"<b>{to}")
        app.journal.confirm_restored(without_logs=True)
        for to in ("ann", "ben", "cat"):
            if has_name:
                with pytest.raises(journal.EffectUncertainError):
                    mail(to)
            else:
                app.journal.effect(("mail", to), run=lambda: "sent again", reconcile=partial(str, f"<b>{to}"))
        assert "new effects look up first" in client.get("").text

        first = Admin(app.journal).attention()[0].record.key
        one = Form(client, f"effect?key={json.dumps(first)}", action="as-found")
        assert "The found result was accepted" in one.send().text
        rest = Form(client, "effects", action="as-found")
        assert one.choices[0] == rest.choices[0] == "as-found"
        assert "&lt;b&gt;ben" in rest.page.text
        assert "Resolved 2 effects" in rest.send().text
        assert rest.send().status_code == 409
        assert [each.proof for each in app.journal.effects(phase="accepted")] == ["<b>ann", "<b>ben", "<b>cat"]


def test_search_finds_a_label_by_its_value(collector: Collector) -> None:
    collector.submit("in-1", customer="cus_7")
    collector.submit("in-2", customer="cus_8")
    with mounted(collector.app) as client:
        for text in ("cus_7", "customer=cus_7", "in-1"):
            found = client.get("search", params={"q": text}).text
            assert ("id=in-1" in found, "id=in-2" in found) == (True, False), text


def test_job_that_waits_for_a_job_other_than_its_child_has_a_page(collector: Collector) -> None:
    follow = handler_of(collector.app, name="follow")(lambda name: collector.collect.job(name).result())
    collector.park("shared")
    follow.submit("shared", id="1")
    collector.app.recover()

    with mounted(collector.app) as client:
        page = client.get("job?handler=follow&id=1").raise_for_status()

    assert "job?handler=collect&amp;id=shared" in page.text


def test_result_of_the_wrong_type_can_be_corrected(app: App) -> None:
    page = 'effect?key=["mail","lost@example.org"]'
    with mounted(app, allow_writes=True) as client:
        Form(client, page, action="accepted", result="12345").send().raise_for_status()
        app.recover()
        form = Form(client, page, action="accepted", result='"12345"')
        assert form.choices == ["accepted"]
        assert "lost@example.org" in client.get("effects").raise_for_status().text
        assert "resolve it again" in client.get("job?handler=fulfil&id=lost").raise_for_status().text
        form.send().raise_for_status()
        app.recover()
        assert 'method="post"' not in client.get(page).text

    assert {job.id: job.result for job in app.jobs(status="completed")}["lost"] == "12345"


def test_interrupted_direct_call_is_listed_and_resolved(tmp_path: Path) -> None:
    script = "import os, sys, journal; journal.open(sys.argv[1]).run_effect('mail', lambda: os._exit(9))"
    assert subprocess.run([sys.executable, "-c", script, tmp_path], check=False).returncode == 9
    with journal.open(tmp_path) as j, mounted(j, allow_writes=True) as client:
        for path in ("", "effects", "effects?all=1", 'effect?key="mail"'):
            page = client.get(path).text
            assert ("was interrupted" in page, JARGON.findall(page)) == (True, []), path

        Form(client, 'effect?key="mail"', action="accepted", result="null").send().raise_for_status()
        assert not Admin(j).status().needs_operator
