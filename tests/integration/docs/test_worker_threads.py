"""Check what the guides say about a language and a connection pool in a consumer's worker threads."""

import sqlite3
import subprocess
import sys

import pytest
import sqlalchemy

import journal

# Django's settings are global, so this needs its own process.
TWO_LANGUAGES = """
import django.conf, journal
from django.utils import translation

django.conf.settings.configure()
django.setup()

def in_german():
    with translation.override("de"):
        return translation.gettext("Monday")

def mails(event):
    translation.activate("de")
    return [journal.Intent("outside", lambda: translation.gettext("Monday")), journal.Intent("inside", in_german)]

with journal.open(":memory:") as j, j.consumer("mails", intents=mails, concurrency=2):
    j.wait_for_cursor("mails", j.append("ann", "joined", op_id="joined").position)
    print(j.result("outside"), j.result("inside"))
"""


def test_language_only_reaches_a_worker_if_run_activates_it() -> None:
    assert subprocess.check_output([sys.executable, "-c", TWO_LANGUAGES], text=True).split() == ["Monday", "Montag"]


@pytest.mark.parametrize("not_performed, sent", [(sqlalchemy.exc.TimeoutError, ["mail"]), ((), [])])
def test_effect_is_only_retried_after_a_timeout_of_its_pool_if_that_is_listed(not_performed, sent: list[str]) -> None:
    pool = sqlalchemy.QueuePool(lambda: sqlite3.connect(":memory:"), pool_size=1, max_overflow=0, timeout=0)
    mails = []

    def send() -> None:
        pool.connect().close()
        mails.append("mail")

    def intents(_event: journal.Committed) -> list[journal.Intent]:
        return [journal.Intent("mail", send, not_performed=not_performed)]

    with journal.open(":memory:", grace=0) as j:
        j.append("ann", "joined", op_id="joined")
        only_connection = pool.connect()
        assert j.recover("mails", intents=intents).stopped
        only_connection.close()
        j.recover("mails", intents=intents)
    pool.dispose()

    assert mails == sent
