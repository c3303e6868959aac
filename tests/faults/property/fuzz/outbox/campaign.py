"""Fills an outbox with hostile entries, and checks what is admitted and that the operator's tools keep working."""

import contextlib
import dataclasses
from collections import Counter
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from starlette.testclient import TestClient

import journal
from journal import Committed, Intent
from journal._base.support import sizes
from journal.ui import create_app
from tests.faults.property.fuzz.outbox import entries
from tests.support import cli
from tests.support.postgres import connect, sql


@dataclasses.dataclass
class Refund:
    cents: int


@dataclasses.dataclass
class Note:
    pass


def _apply(total: int, event: Refund | Note) -> int:
    return total + event.cents if isinstance(event, Refund) else total


class Service:
    """A journal with a reducer and `authorize`, and an effect for each refund."""

    def __init__(self, location: str) -> None:
        self.paid: list[tuple[str, str, int]] = []
        total = journal.Reducer(initial=int, apply=_apply, type=int, prefix="order-")
        self.journal = journal.open(
            location, create=True, events=Refund | Note, state=total, authorize=lambda actor, *_: actor in ("admin", "")
        )

    def recover(self) -> None:
        """Drain the outbox, and pay the refunds."""
        assert self.journal.recover("refunds", intents=self._intents, start="beginning").stopped is None

    def _intents(self, event: Committed[Refund | Note]) -> list[Intent]:
        if not isinstance(event.data, Refund):
            return []
        pay = partial(self.paid.append, (event.stream, event.op_id, event.data.cents))
        return [Intent(event.effect_key("pay"), pay, idempotent=False)]

    def close(self) -> None:
        self.journal.close()


def run(url: str, second_url: str, directory: Path, *, count: int, seed: int) -> dict[str, int]:
    """Insert `count` hostile entries and some valid ones into a new journal, run all checks, and return the counts."""
    with contextlib.closing(Service(url)) as service:
        j = service.journal
        service.recover()
        valid = _fill(url, j.journal_id, Random(seed), count)
        _check_tools(j, url)
        j.store.backup(directory / "waiting")

        service.recover()
        j.append("order-1", Refund(7), op_id="real", actor="admin")
        service.recover()
        refused = _refusals(j)
        assert not valid.keys() & refused.keys(), "a valid entry was refused"
        assert {each["op_id"] for each in valid.values()} <= {op_id for _, op_id, _ in service.paid}
        _check_admitted(service)
        _check_tools(j, url)
        j.store.backup(directory / "drained")
        assert list(journal.verify(directory / "drained")) == []

    # A local copy of the waiting entries must come to the same decisions.
    journal.restore(directory / "waiting", directory / "restored")
    with contextlib.closing(Service(str(directory / "restored"))) as service:
        service.journal.admin.confirm_restored(without_logs=True, look_up_for=0, actor="ann", reason="restored")
        service.recover()
        assert _refusals(service.journal).keys() == refused.keys()
        _check_admitted(service)
        _check_tools(service.journal)

    for source, target in ((url, directory / "moved"), (directory / "moved", second_url)):
        moved = cli.run("store", "move", source, target)
        assert moved.exit_code == 0, moved.output
    with journal.open(second_url, create=True) as j:
        assert _refusals(j) == refused
        assert all(j.admin.discard_outbox(entry_id, actor="ann", reason="obsolete") for entry_id in refused)
        assert (j.admin.outbox(), list(j.store.verify())) == ([], [])

    kinds = Counter(reason.partition(":")[0] for reason in refused.values())
    return {"hostile": count, "valid": len(valid), "hostile and admitted": count - len(refused), **kinds}


def _fill(url: str, journal_id: str, random: Random, count: int) -> dict[int, dict[str, Any]]:
    """Insert the entries, and return the fields of the valid ones by ID."""
    valid = {}
    with connect(url) as connection:
        for number in range(count):
            entries.insert_hostile(connection, journal_id, random, entries.valid_fields(number))
            if random.random() < 0.1:
                fields = entries.valid_fields(count + number)
                valid[entries.insert_valid(connection, journal_id, fields)] = fields
    return valid


def _refusals(j: journal.Journal) -> dict[int, str]:
    """Return the reason of each entry by ID, after checking that none is waiting."""
    reasons = {entry.id: entry.reason or "" for entry in j.admin.outbox()}
    for reason in reasons.values():
        assert 0 < len(reason) <= sizes.TEXT_CHARS_MAX
        assert "FORGED" not in reason
    return reasons


def _check_admitted(service: Service) -> None:
    """Check that the events have passed the checks, and that each refund was paid once."""
    j = service.journal
    events = list(j.read())
    for event in events:
        assert event.actor in ("admin", "")
        assert len(event.stream.encode()) <= sizes.STREAM_BYTES_MAX
        assert len(event.op_id.encode()) <= sizes.OP_ID_BYTES_MAX
        assert "$imported" not in event.metadata
    refunds = [(each.stream, each.op_id, each.data.cents) for each in events if isinstance(each.data, Refund)]
    assert sorted(service.paid) == sorted(refunds)
    assert 999_999 not in [cents for _, _, cents in refunds], "ambiguous JSON was admitted"
    assert j.load("order-1").state == sum(cents for stream, _, cents in refunds if stream == "order-1")


def _unexpected_findings(j: journal.Journal) -> list[str]:
    """Return the findings other than malformed entries, and fields of an event that only a newer release may know."""
    return [each.problem for each in j.store.verify(deep=True) if each.table != "outbox" and each.kind != "dropped"]


def _check_tools(j: journal.Journal, url: str | None = None) -> None:
    """Check that each tool works."""
    assert _unexpected_findings(j) == []
    with TestClient(create_app(j, authorize=lambda _: "ann"), base_url="http://localhost") as site:
        for page in ("/", "/streams", "/effects", "/consumers"):
            assert site.get(page).status_code == 200, page
    if url is None:  # A command cannot open a local journal that this process has open.
        return
    for command in ("status", "store outbox", "store stats"):
        result = cli.run(*command.split(), url)
        assert result.exit_code in (0, 1), result.output
        assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    for view in ("outbox", "operations"):
        sql(url, f"SELECT sum(length(each::text)) FROM {view} AS each")
