"""The error of a job starts with its cause, and names a call by its function and its job."""

import re
from typing import Any

import pytest

from journal import App, EffectFailedError, JobFailedError, JobParkedError, Retry
from journal.admin import Admin
from journal.testing import ManualClock, fast_forward
from tests.support.service import add_handler

CASES: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {
    "uncertain": ({}, {}),
    "exhausted": ({"idempotent": "forever"}, {}),
    "lookup": ({}, {}),
    "permanent": ({"permanent": ConnectionError}, {}),
    "failed": ({"permanent": ConnectionError}, {"permanent": EffectFailedError}),
}


@pytest.mark.parametrize("case", CASES)
def test_error_starts_with_the_redacted_cause_and_equal_failures_are_one_group(case: str) -> None:
    clock = ManualClock()
    app = App(":memory:", clock=clock, redact=lambda text: text.replace("hunter", "***"))
    effect_options, handler_options = CASES[case]

    def mail(to: str) -> None:
        raise ConnectionError("503 for hunter")

    effect = app.effect(retry=Retry(attempts=1), **effect_options)(mail)
    if case == "lookup":
        effect.reconcile(mail)
    collect = add_handler(app, "collect", lambda to: effect(to), **handler_options)
    jobs = [collect.submit(f"private {name}", id=f"for {name}") for name in ("ann", "bob")]
    fast_forward(app, clock)

    with pytest.raises((JobParkedError, JobFailedError)) as caught:
        jobs[0].result(0)
    for text in (str(jobs[0].info().error), str(caught.value)):
        assert text.startswith("ConnectionError: 503 for ***")
        assert not re.search(r"(?i)\('collect'|private|unresolved", text)
    assert str(caught.value).count("job 'for ann' of handler 'collect'") == 1
    if case not in ("uncertain", "failed"):
        assert [group.count for group in Admin(app.journal).failures()] == [2]
    app.close()
