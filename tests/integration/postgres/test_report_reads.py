"""A report on PostgreSQL remembers its reads, which must not hide what another process has committed meanwhile."""

from datetime import timedelta

import pytest

import journal
from journal._engine.effects import reading


def test_effect_that_is_pruned_during_a_report_is_not_taken_for_corrupt(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as j, journal.open(postgres_url) as other:
        j.effect("mail", str)
        report = j._ctx.store.for_report()
        assert reading.get_effect(report, "mail").phase == "accepted"

        other.store.prune_effects(older_than=timedelta(0))

        with pytest.raises(journal.errors.EffectPrunedError):
            reading.history(report, "mail")
