"""A refund that the bank declines needs an operator, and says nothing about the bank's health."""

import contextlib
from datetime import timedelta
from types import SimpleNamespace

import journal
from journal import Retry
from journal._base.codec.text import format_key
from journal._engine.consumers.progress.deferred import read_failures
from journal._engine.log.cursors import read_row
from journal.testing import ManualClock
from tests.integration.situations.bank import OF_OUTAGES, DecliningBank
from tests.integration.situations.browser import Browser, squeeze
from tests.integration.situations.displays import DISPLAYS, invoke, list_problems, read_page
from tests.integration.situations.orders import ORDER, STREAM
from tests.support import cli  # noqa: F401 - makes each command faster
from tests.support.operators import BY
from tests.support.threads import wait_until

REFUND = format_key((STREAM, "undo", "charge"))


def count_failed_events(j):
    row = read_row(j._store, "order")
    return len(list(read_failures(j._store, "order", row))) if row else 0


def test_twelve_declined_refunds_need_an_operator_at_once_and_are_no_outage(new_journal_location, monkeypatch):
    location = new_journal_location()
    monkeypatch.setenv("JOURNAL_URL", location)
    with (
        DecliningBank.open() as bank,
        journal.open(location, create=True, state=bank.saga.reducer, clock=ManualClock()) as j,
        contextlib.closing(Browser(j)) as browser,
        # An open breaker would keep the later orders from the bank for a day.
        bank.saga.consumer(j, retry=Retry(initial=timedelta(days=1))),
    ):
        for number in range(1, 13):
            bank.saga.start(j, str(number), ORDER)
        wait_until(lambda: count_failed_events(j) == 12)

        shop = SimpleNamespace(j=j, location=location, browser=browser)
        problems = [each for each in list_problems(shop, None) if each.reason != "failed-in-a-row"]  # of shipments
        assert [(each.reason, each.count, each.needs_operator) for each in problems] == [("declined", 12, True)]
        assert not j.admin.consumers()[0].outages
        texts = {name: read(shop, None).text for name, read in DISPLAYS.items()} | {
            "status of one stream": invoke(shop, "status", location, f"--stream={STREAM}").output,
            "show": invoke(shop, "show", location, REFUND).output,
            "consumer's page": read_page(shop, "/consumer", name="order"),
            "stream's page": read_page(shop, "/stream", name=STREAM),
            "effect's page": read_page(shop, "/effect", key=REFUND),
        }
        sentences = [f"{name}: {each}" for name, text in texts.items() for each in squeeze(text).split(". ")]
        wrong = [each for each in sentences if any(phrase in each for phrase in OF_OUTAGES)]
        assert not wrong, "\n".join(wrong)
        assert len(bank.server.keys) == 12

        bank.server.script.clear()
        j.admin.retry_consumer("order", **BY)
        wait_until(lambda: not bank.saga.unfinished(j))
        assert len(bank.server.keys) == 24
