"""The first confirmation of a restore, with logs that lack lines."""

import itertools
from pathlib import Path
from typing import Any

import pytest

import journal
from tests.support.operators import BY
from tests.support.restores import Placed, Shop


def work(shop: Shop, day: str) -> Path:
    """Send one mail, which takes two records, and return the day's log."""
    shop.j.effect(day, run=lambda: shop.send(day))
    return shop.rotate_log(day)


def lose_three_days(shop: Shop) -> list[Path]:
    shop.back_up()
    logs = [work(shop, day) for day in ("monday", "tuesday", "wednesday")]
    shop.restore()
    return logs


@pytest.mark.slow
def test_without_a_rotated_file_the_confirmation_is_refused_and_no_effect_runs(shop: Shop) -> None:
    monday, tuesday, wednesday = lose_three_days(shop)

    with pytest.raises(ValueError, match="--max-missing 2 or max_missing=2"):
        shop.j.admin.confirm_restored(logs=[monday, wednesday], actor="ann", reason="restored")
    with pytest.raises(journal.EffectUnresolvedError):
        shop.j.effect("tuesday", run=shop.send)
    assert shop.j.admin.status().lost_effects == 0

    shop.j.admin.confirm_restored(logs=[monday, tuesday, wednesday], actor="ann", reason="restored")
    assert shop.j.effect("tuesday", run=shop.send) == journal.Uncertain()
    assert shop.sent == ["monday", "tuesday", "wednesday"]


def test_max_missing_limits_only_the_first_confirmation(shop: Shop) -> None:
    monday, tuesday, wednesday = lose_three_days(shop)
    shop.close()

    with journal.open(shop.location) as j:
        with pytest.raises(ValueError, match="max_missing must be at least 0"):
            j.admin.confirm_restored(max_missing=-1, actor="ann", reason="restored")
        with pytest.raises(ValueError, match="max_missing=2"):
            j.admin.confirm_restored(logs=[monday, wednesday], max_missing=1, actor="ann", reason="restored")
        j.admin.confirm_restored(logs=[monday, wednesday], max_missing=2, actor="ann", reason="restored")
        j.admin.confirm_restored(logs=[tuesday], actor="ann", reason="restored")
    with journal.open(shop.location) as j:
        assert j.admin.status().lost_effects == 3


def test_new_records_neither_count_nor_hide_that_the_logs_end_before_the_backup(shop: Shop) -> None:
    saturday = work(shop, "saturday")
    work(shop, "sunday")
    since_backup = lose_three_days(shop)
    admin = shop.j.admin
    numbers = itertools.count()

    def serve_requests(file: Path, _done: int) -> None:
        if file == saturday:
            shop.j.append("orders", Placed(), op_id=f"unlogged-{next(numbers)}")
            shop.rotate_log("elsewhere")
            shop.j.append("orders", Placed(), op_id=f"logged-{next(numbers)}")

    with pytest.raises(ValueError, match=r"before the backup does.*max_missing=2,"):
        admin.confirm_restored(logs=[saturday, *shop.logs], on_progress=serve_requests, **BY)
    assert admin.confirm_restored(logs=[saturday, *since_backup, *shop.logs], on_progress=serve_requests, **BY)


def test_logs_from_between_two_restores_are_not_enough(shop: Shop, targets: list[Any], tmp_path: Path) -> None:
    targets.insert(0, tmp_path / "earlier")
    saturday = work(shop, "saturday")
    work(shop, "sunday")
    since_backup = lose_three_days(shop)
    shop.j.admin.confirm_restored(logs=since_backup, actor="ann", reason="restored")
    thursday = work(shop, "thursday")
    shop.restore()

    with pytest.raises(ValueError, match="begin after an earlier restore"):
        shop.j.admin.confirm_restored(logs=[thursday], actor="ann", reason="restored")
    with pytest.raises(ValueError, match="before the backup does"):
        shop.j.admin.confirm_restored(logs=[saturday, thursday], actor="ann", reason="restored")
    shop.j.admin.confirm_restored(logs=[*since_backup, thursday], actor="ann", reason="restored")


def test_gap_in_the_backup_does_not_count_as_records(shop: Shop, targets: list[Any], tmp_path: Path) -> None:
    targets.insert(0, tmp_path / "earlier")
    logs = lose_three_days(shop)
    shop.j.admin.confirm_restored(logs=logs, actor="ann", reason="restored")
    work(shop, "thursday")
    shop.back_up()
    shop.restore()

    with pytest.raises(ValueError, match="max_missing=2,"):
        shop.j.admin.confirm_restored(logs=logs, actor="ann", reason="restored")


def test_line_that_only_refers_to_a_record_does_not_replace_its_missing_line(shop: Shop) -> None:
    monday, tuesday, wednesday = lose_three_days(shop)
    tuesday.write_text(f"effect_reused journal_id={shop.j.journal_id!r} position=4 key='tuesday'\n")

    with pytest.raises(ValueError, match="max_missing=2"):
        shop.j.admin.confirm_restored(logs=[monday, tuesday, wednesday], actor="ann", reason="restored")
