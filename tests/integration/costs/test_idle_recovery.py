"""The work of a `recover` that finds no event. On LMDB, the search for events passes every other record."""

import cProfile
from pathlib import Path

import journal
from journal import Committed, Intent


def receipt(event: Committed) -> list[Intent]:
    return [Intent(event.effect_key("receipt"), lambda: "sent", idempotent="forever")]


def calls_of_idle_recovery(path: Path, effects: int) -> int:
    with journal.open(path, create=True) as j:
        j.append_all("orders", [(str(number), number) for number in range(effects)])
        cursor = j.recover(0, intents=receipt)
        assert cursor.ran == effects
        cursor = j.recover(cursor, intents=receipt)  # This passes the records of those effects, once.

        with cProfile.Profile() as profile:
            j.recover(cursor, intents=receipt)
    return sum(entry.callcount for entry in profile.getstats())


def test_idle_recovery_does_not_grow_with_the_number_of_effects(tmp_path: Path) -> None:
    assert calls_of_idle_recovery(tmp_path / "many", 4_000) < 3 * calls_of_idle_recovery(tmp_path / "few", 10)
