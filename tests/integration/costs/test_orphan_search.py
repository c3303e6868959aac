"""What the search for orphans reads if another stream has many refusals."""

from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent
from journal._engine.effects import ledger
from tests.support.stubs import raising


def declined(event: Committed) -> list[Intent]:
    return [Intent(event.effect_key("charge"), raising(KeyError()), idempotent=False, permanent=(KeyError,))]


@pytest.mark.parametrize("store", ["lmdb", "postgres"])
def test_round_finds_its_orphan_in_the_shorter_of_the_log_and_the_failures(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, store: str
) -> None:
    listed: list[object] = []
    scan_phases = ledger.scan_phases

    def count(*arguments: Any) -> list[ledger.State]:
        rows = list(scan_phases(*arguments))
        listed.extend(rows)
        return rows

    with journal.open(tmp_path if store == "lmdb" else request.getfixturevalue("postgres_url"), create=True) as j:
        j.append_all("cards", [(str(number), {}) for number in range(100)])
        j.recover("cards", intents=declined, stream="cards")
        j.append("mail", {}, op_id="ann")
        old = Intent("old key", raising(TimeoutError()), idempotent="forever")
        j.recover("mail", intents=lambda _: [old], stream="mail", start="beginning")
        monkeypatch.setattr(ledger, "scan_phases", count)

        for stream, expected in [("visits", 0), ("clicks", 101)]:
            j.append_all(stream, [(str(number), {}) for number in range(80)])
            stop = j.recover("mail", intents=lambda _: [], stream="mail").stopped

            assert stop is not None
            assert (stop.reason, stop.key, len(listed)) == ("orphaned", "old key", expected)
