"""`step_result` for the steps of a job."""

import pytest

from journal import App, Found
from journal.admin import Admin
from journal.errors import EffectPrunedError


def test_erased_result_raises() -> None:
    app = App(":memory:")
    quote = app.step(name="quote")(lambda: 1)

    @app.handler
    def fulfil(order: int) -> None:
        quote()

    fulfil.submit(7, id="7")
    app.recover()
    (key,) = [entry.fields["key"] for entry in app.journal.log() if entry.kind == "durability/step"]
    assert app.journal.step_result(key) == Found(1)

    Admin(app.journal).erase("fulfil", "7", actor="ann", reason="requested")

    with pytest.raises(EffectPrunedError):
        app.journal.step_result(key)
    app.close()
