from dataclasses import dataclass
from datetime import timedelta

from providers import AGENCY, BANK, BOARD, MAILER, MODEL, Declined, post

from journal import Saga, SagaState, Step, Undo, Wait


@dataclass
class Advert:
    text: str
    cents: int


def reserve(ad: SagaState[Advert]) -> str:
    return post("board", "/reserve", advert=ad.id)


def translate(ad: SagaState[Advert]) -> str:
    slot = ad.results["reserve"]
    return post("agency", "/translate", slot=slot, text=ad.input.text)


def screen(ad: SagaState[Advert]) -> None:
    if post("model", "/screen", advert=ad.id) == "spam":
        raise Declined("spam")


def review(ad: SagaState[Advert]) -> str:
    return post("agency", "/review", advert=ad.id)


def charge(ad: SagaState[Advert]) -> str:
    return post("bank", "/charge", advert=ad.id, cents=ad.input.cents)


def mail(ad: SagaState[Advert]) -> str:
    return post("mailer", f"/mail/{ad.status}", advert=ad.id)


def release(_ad: SagaState[Advert], slot: str) -> str:
    return post("board", "/release", id=slot)


def discard(_ad: SagaState[Advert], translation: str) -> str:
    return post("agency", "/discard", id=translation)


def refund(_ad: SagaState[Advert], payment: str) -> str:
    return post("bank", "/refund", id=payment)


drop = Undo(discard, **AGENCY)
adverts = Saga(
    "advert",
    Advert,
    [
        Step("reserve", reserve, undo=Undo(release, **BOARD), **BOARD),
        Step("translate", translate, undo=drop, optional=True, **AGENCY),
        Step("screen", screen, undo=None, **MODEL),
        Step("review", review, undo=None, **AGENCY),
        Wait("approval", timeout=timedelta(days=2)),
        Step("charge", charge, undo=Undo(refund, **BANK), **BANK),
    ],
    permanent=Declined,
    on_done=Step("confirmation", mail, **MAILER),
    on_undone=Step("apology", mail, **MAILER),
)
