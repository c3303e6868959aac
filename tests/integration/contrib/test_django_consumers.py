"""Effects that use Django's ORM recover after PostgreSQL has dropped its connections."""

import secrets
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.threads import TIMEOUT_SECONDS

# Django's settings are global, so the service has its own process.
SERVICE = """
import asyncio, contextlib, sys
import django, psycopg
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import Error, connection, transaction
import journal

url, name = sys.argv[1:]
options = psycopg.conninfo.conninfo_to_dict(url) | {"application_name": name}
database = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname", "postgres"), "OPTIONS": options}
settings.configure(DATABASES={"default": database})
django.setup()
admin = psycopg.connect(url, autocommit=True)
FAST = journal.Retry(initial=0.01, maximum=0.01)

def drop_connections():
    drop = "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE application_name = %s"
    assert admin.execute(drop, [name]).fetchall()

def query():
    with connection.cursor() as cursor:
        cursor.execute("SELECT 1")

async def query_async():
    await sync_to_async(query)()  # The async ORM does the same.

def intents_with(run):
    return lambda event: [journal.Intent(event.effect_key("query"), run, idempotent="forever")]

def consume(concurrency):
    with journal.open(":memory:") as j:
        with j.consumer("orm", intents=intents_with(query), retry=FAST, concurrency=concurrency):
            for op_id in "12":
                j.wait_for_cursor("orm", j.append("orders", {}, op_id=op_id).position)
                drop_connections()

async def consume_async(run):
    async with journal.open_async(":memory:") as j, j.consumer("orm", intents=intents_with(run), retry=FAST):
        for op_id in "12":
            await j.wait_for_cursor("orm", (await j.append("orders", {}, op_id=op_id)).position)
            drop_connections()

consume(1)
consume(4)
asyncio.run(consume_async(query))
asyncio.run(consume_async(query_async))

with journal.open(":memory:") as j:
    query()
    drop_connections()
    j.append("orders", {}, op_id="1")
    assert j.recover(0, intents=intents_with(query)).stopped
    assert not j.recover(0, intents=intents_with(query)).stopped

    # The rest of a caller's lost transaction must not continue on a new connection.
    transaction.set_autocommit(False)
    drop_connections()
    with contextlib.suppress(Error):
        j.step("query", query)
    assert connection.connection is not None
"""


@pytest.mark.postgres
def test_effects_recover_after_the_database_has_dropped_its_connections(postgres_server: str, tmp_path: Path) -> None:
    command = [sys.executable, "-c", SERVICE, postgres_server, secrets.token_hex(6)]

    service = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
    )

    assert service.returncode == 0, service.stderr
