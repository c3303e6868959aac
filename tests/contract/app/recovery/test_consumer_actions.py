"""An operator's actions on the consumers of an app."""

from contextlib import closing
from pathlib import Path

import pytest

import journal
from journal import Intent, NotPerformed, errors
from tests.contract.recovery.shop import BY, Shop
from tests.support.stubs import Stub


def test_failed_retry_of_a_skipped_event_reaches_on_error(tmp_path: Path) -> None:
    app = journal.App(tmp_path)
    reported: list[BaseException] = []
    app.on_error(lambda error, _: reported.append(error))
    with closing(app):
        shop = Shop(app.journal)
        gone = shop.get_stuck()
        shop.admin.skip_event("orders", gone, **BY)

        assert shop.retry(gone) == "failed"
    assert len(reported) == 2


def test_skipped_effect_cannot_be_erased_while_an_app_has_to_send_it_again(path: Path) -> None:
    with closing(journal.App(path)) as app:

        @app.effect(once_per=lambda address: address)
        def mail(address: str) -> None:
            raise TimeoutError

        with pytest.raises(errors.EffectUnresolvedError):
            mail("gone")
        shop, key = Shop(app.journal), ("mail", "gone")
        shop.admin.resolve(key, NotPerformed(), resend=True, **BY)
        gone = shop.get_stuck(intents=lambda _: [Intent(key, Stub(NotPerformed("550")), idempotent=False)])
        shop.admin.skip_event("orders", gone, **BY)

        with pytest.raises(errors.EffectConflictError, match="unfinished"):
            shop.admin.erase_effect(key, **BY)
