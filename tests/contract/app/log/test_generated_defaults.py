"""Generated defaults in the inputs of jobs."""

from contextlib import closing
from datetime import date
from typing import Any

import pytest

import journal
from tests.support.models import dataclass, factory


def refused(field: str = "Sold.on") -> Any:
    return pytest.raises(TypeError, match=f"a factory generates the default of {field},")


def test_input_of_a_waiting_job_may_not_gain_a_generated_default(path: Any) -> None:
    def declare(app: journal.App, input_type: Any) -> Any:
        def bill(sale: Any) -> None:
            pass

        bill.__annotations__["sale"] = input_type
        return app.handler(name="bill")(bill)

    old = dataclass("Sold")
    with closing(journal.App(path)) as app:
        declare(app, old).submit(old(), id="1")

    with closing(journal.App(path)) as app:
        declare(app, dataclass("Sold", on=(date, factory(dataclass, date.today))))
        assert "misread" in [finding.kind for finding in app.check()]
        with refused():
            app.recover()
