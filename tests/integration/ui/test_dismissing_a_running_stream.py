"""An operator dismisses a stream while its consumer is retrying the first event."""

import html
import threading

import pytest

import journal
from journal import Intent, NotPerformed, Retry
from tests.integration.ui.support import mounted
from tests.support.cli import run
from tests.support.operators import BY
from tests.support.threads import wait_until

RUNNING = "A call is running for 1 event. Try again once it has ended."


class Hooks:
    """A consumer whose first event has failed, and whose retries last until `may_end` is set."""

    def __init__(self, j):
        self.j, self.calls, self.may_end = j, 0, threading.Event()

    def send(self):
        self.calls += 1
        if self.calls > 1:
            self.may_end.wait()
        raise NotPerformed("connection refused")

    def begin_retry(self):
        self.j.admin.retry_consumer("hooks", **BY)
        wait_until(lambda: self.calls == 2)

    def end_retry(self):
        self.may_end.set()
        wait_until(lambda: self.j.get_effect("hook").phase == "failed")


@pytest.fixture
def hooks(postgres_url):
    with journal.open(postgres_url, create=True) as j:
        hooks = Hooks(j)
        j.append_all("ann", [("1", 1), ("2", 2)])
        intents = [Intent("hook", hooks.send, idempotent=False)]
        with j.consumer("hooks", intents=lambda _: intents, start="beginning", retry=Retry(initial=3_600)):
            wait_until(lambda: j.admin.consumers()[0].error)
            yield hooks
            hooks.may_end.set()


@pytest.mark.postgres
def test_command_says_that_a_call_is_running_and_works_once_that_has_ended(hooks, postgres_url):
    dismiss = ("dismiss", postgres_url, "hooks", "--stream=ann", "--reason=gone")
    hooks.begin_retry()

    assert RUNNING in run(*dismiss, "--dry-run").stdout
    result = run(*dismiss)
    assert (result.exit_code, result.stdout) == (1, "dismissed 0 of 2 events\n")
    assert RUNNING in result.output.partition("dismissed 0 of")[2]

    hooks.end_retry()
    assert run(*dismiss).stdout == "dismissed 2 of 2 events\n"


@pytest.mark.postgres
def test_form_says_that_a_call_has_begun_since_its_preview_and_works_once_that_has_ended(hooks):
    query = {"name": "hooks", "stream": "ann"}
    form = {"action": "dismiss-stream", "position": hooks.j.head(), "reason": "gone"}
    with mounted(hooks.j, allow_writes=True) as client:
        hooks.begin_retry()

        refused = client.post("repair", params=query, data=form)
        assert (refused.status_code, RUNNING in html.unescape(refused.text)) == (409, True)

        hooks.end_retry()
        assert "Dismissed 2 events" in client.post("repair", params=query, data=form, follow_redirects=True).text
