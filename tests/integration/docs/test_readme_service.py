"""Kill, serve and break the README's shop as a reader would."""

import os
import pathlib
import signal
import subprocess
import sys

import pytest

import journal
from journal.testing import FakeProvider
from tests.integration.docs.pages import ROOT, edit, write_files
from tests.integration.docs.processes import WAIT_SECONDS, serve
from tests.support import cli
from tests.support.cursors import delete_running_cursor

README = ROOT / "README.md"
ORDER_FROM_THE_SERVER = """
import asyncio
from shop import bank
from web import api

async def main():
    async with api.router.lifespan_context(api):
        await api.state.journal.append("order-8", {"kind": "placed", "cents": 500}, op_id="request-2")
        while len(bank.deliveries()) < 2:
            await asyncio.sleep(0.01)

asyncio.run(main())
"""
NO_LOOKUP = (", reconcile=find_charge", "")
VALID_KEY = ('"bank.db"', '"bank.db", deduplicates=True')
IDEMPOTENT = ("run=charge", 'run=charge, idempotent="forever"')
KILL_BEFORE = ("bank.deliver(key)", '"" if "CRASH" in os.environ else bank.deliver(key)')
PROVES_ABSENCE = ('"bank.db"', '"bank.db", proves_absence=True')
NO_GRACE = ("run=charge", "run=charge, grace=0")


@pytest.fixture(autouse=True)
def programs(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Change to a directory with the README's programs and their journal."""
    monkeypatch.chdir(tmp_path)
    write_files(README)
    journal.open("shop.journal", create=True).close()


def python(*arguments: str) -> str:
    return subprocess.check_output([sys.executable, *arguments], text=True, timeout=120)


def crash_shop() -> None:
    crashing = os.environ | {"CRASH": "1"}
    assert subprocess.call([sys.executable, "shop.py"], env=crashing, timeout=120) == -signal.SIGKILL


def test_server_finishes_the_interrupted_order_and_charges_a_new_one() -> None:
    crash_shop()

    python("-c", ORDER_FROM_THE_SERVER)

    assert list(FakeProvider("bank.db").deliveries().values()) == [1, 1]
    assert "no differences found" in cli.run("audit", "logs", "shop.journal", "shop.log").stdout


@pytest.mark.parametrize("name, output", [("saga", "undone\n"), ("payouts", "")])
def test_saga_and_list_each_make_two_calls_however_often_they_run(name: str, output: str) -> None:
    assert cli.run("init", f"{name}.journal").exit_code == 0

    assert [python(f"{name}.py") for _ in range(2)] == [output, output]

    assert list(FakeProvider("bank.db").deliveries().values()) == [1, 1]


def test_shop_charges_nobody_if_its_journal_is_missing() -> None:
    python("shop.py")
    pathlib.Path("shop.journal").rename("unmounted")

    done = subprocess.run([sys.executable, "shop.py"], capture_output=True, check=False, timeout=120)

    assert b"FileNotFoundError" in done.stderr
    assert list(FakeProvider("bank.db").deliveries().values()) == [1]


def test_other_kind_of_event_is_not_charged() -> None:
    with journal.open("shop.journal") as j:
        j.append("order-6", {"kind": "cancelled"}, op_id="request-0")

    assert python("shop.py") == "charges: 1\n"


def test_server_ends_with_its_consumer() -> None:
    python("shop.py")

    with journal.open("shop.journal") as j, serve("web:api") as (server, client):
        assert client.get("/docs").is_success
        delete_running_cursor(j, "payments")

        assert server.wait(WAIT_SECONDS) == -signal.SIGTERM


@pytest.mark.parametrize(
    "case, changes",
    [
        ("No key, but a lookup", []),
        ("An idempotency key", [NO_LOOKUP, VALID_KEY, IDEMPOTENT]),
        ("No key and no lookup", [NO_LOOKUP]),
        ("No key and no lookup, killed before the charge", [NO_LOOKUP, KILL_BEFORE]),
        ("A lookup that returns `None`, killed before the charge", [KILL_BEFORE]),
        ("The same, but the lookup raises `NotPerformed`", [KILL_BEFORE, PROVES_ABSENCE, NO_GRACE]),
    ],
)
def test_table_has_the_charges_of_the_killed_shop(case: str, changes: list[tuple[str, str]]) -> None:
    text = (ROOT / "docs/reference/benchmarks.md").read_text(encoding="utf-8").replace("*", "")
    quoted = text.split(f"\n| {case} | ")[1].split(" | ")[0]
    for old, new in changes:
        edit("shop.py", old, new)

    crash_shop()
    is_uncertain = "uncertain" in python("shop.py")

    charges = sum(FakeProvider("bank.db").deliveries().values())
    assert quoted == (f"{charges}, uncertain" if is_uncertain else str(charges))
