"""Try the adverts in every history with up to two surprises.

A surprise is a lost request or response, a failed lookup, an early deadline,
or one of the functions in `meanwhile`. The providers are faked at the HTTP
level, which puts `post` and the lookups under test too.
"""

import json
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from functools import partial

import httpx
import providers
import pytest
from adverts import Advert, adverts

from journal import Committed, Execute, Intent, Journal, Refused, SagaState
from journal.testing import Work, explore

AD = "1"
STEPS = ["reserve", "translate", "charge"]
UNDOES = {"release": "reserve", "discard": "translate", "refund": "charge"}
HAVE_KEYS = {"translate", "review", "discard", "charge", "refund"}
BODIES: dict[str, object] = {
    "translate": {"slot": "reserve", "text": "Piano"},
    "charge": {"advert": AD, "cents": 900},
    **{undo: {"id": step} for undo, step in UNDOES.items()},
}


class FakeApi:
    """Plays all the providers for one advert."""

    def __init__(self, j: Journal, work: Work, verdict: str) -> None:
        self.j, self.clock, self.verdict = j, work.clock, verdict
        self.expiries: dict[str, datetime] = {}  # by idempotency key
        self.answers: dict[str, dict[str, str]] = {}
        self.done: list[str] = []
        self.declining: set[str] = set()

    def __call__(self, request: httpx.Request) -> httpx.Response:
        name = request.url.path.split("/")[-1]
        if request.method == "GET":
            answer = self.answers.get(name, {"error": "no_such_request"})
        else:
            body = json.loads(request.content)
            assert body == BODIES.get(name, {"advert": AD})
            key, now = request.headers["Idempotency-Key"], self.clock.now
            if name not in HAVE_KEYS or now >= self.expiries.get(key, now):
                self.answers[key] = self.perform(name)
                self.expiries[key] = now + timedelta(hours=24)
            answer = self.answers[key]
        return httpx.Response(409 if "error" in answer else 200, json=answer)

    def perform(self, name: str) -> dict[str, str]:
        if ("mail" if name in ("done", "undone") else name) in self.declining:
            return {"error": "card_declined"}
        if name in ("reserve", "translate", "screen", "review"):
            assert not self.is_cancelled()  # Only a "repeat" may come late.
        if name == "screen":
            return {"id": self.verdict}
        assert name not in self.done
        self.done.append(name)
        if name == "review" and self.verdict == "quick":
            try:
                self.approve()  # The webhook overtakes the response.
            except Refused:
                assert self.is_cancelled()
        return {"id": name}

    def approve(self) -> None:
        adverts.answer(self.j, AD, "approval")

    def advert(self) -> SagaState[Advert]:
        advert = adverts.get(self.j, AD)
        assert advert is not None
        return advert

    def is_cancelled(self) -> bool:
        return self.advert().status in ("undoing", "undone")


def scenario(seen: list[FakeApi], verdict: str, j: Journal, work: Work) -> None:
    fake = FakeApi(j, work, verdict)
    seen.append(fake)
    providers.client = httpx.Client(transport=httpx.MockTransport(fake))

    def intents(event: Committed) -> Iterator[Intent | Execute]:
        for item in adverts.intents(j)(event):
            assert isinstance(item, Execute) or item.provider
            yield item

    withdraw = partial(adverts.cancel, j, AD, "withdrawn")
    meanwhile: dict[str, object] = {"the advertiser withdraws": withdraw}
    only_if: dict[str, Callable[[], bool]] = {}
    # One by one, so that a success can follow a decline.
    for name in [*STEPS, "screen", "review", "mail"]:
        meanwhile[f"{name} is declined"] = partial(fake.declining.add, name)
        only_if[f"{name} is declined"] = lambda: not fake.answers  # saves time
    if verdict == "slow":
        meanwhile["the webhook comes"] = fake.approve
        only_if["the webhook comes"] = lambda: "review" in fake.done

    adverts.start(j, AD, Advert("Piano", 900))
    # `work` plays the worker, and returns the effects that needed an operator.
    assert not work(intents, meanwhile=meanwhile, only_if=only_if)

    advert = fake.advert()
    undone = {UNDOES[name] for name in fake.done if name in UNDOES}
    assert undone <= set(fake.done)
    in_force = set(fake.done) & set(STEPS) - undone
    if advert.status == "done":
        assert verdict != "spam"
        assert in_force | (fake.declining & {"translate"}) == set(STEPS)
    else:
        assert (advert.status, in_force) == ("undone", set())
        causes = {"approval", *fake.declining} - {"translate", "mail"}
        if verdict == "spam":
            causes.add("screen")
        assert advert.reason == "withdrawn" or advert.step in causes
        fake.done.append(f"at-{advert.step}")


@pytest.fixture(autouse=True)
def fake_urls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(providers, "client", None)  # Each history has its own.
    for name in ("BOARD", "AGENCY", "MODEL", "BANK", "MAILER"):
        monkeypatch.setenv(f"{name}_URL", "http://provider.test")


@pytest.mark.parametrize(
    "verdict, expected",
    [
        ("quick", "reserve translate review charge done"),
        ("slow", "reserve translate review discard release undone at-approval"),
        ("spam", "reserve translate discard release undone at-screen"),
    ],
)
def test_advert_is_published_or_undone(verdict: str, expected: str) -> None:
    seen: list[FakeApi] = []
    explore(partial(scenario, seen, verdict), state=adverts.reducer)
    # Nothing goes wrong in the first history.
    assert seen[0].done == expected.split()
