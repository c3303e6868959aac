"""Tests of `fail_next` inside `crash_points`. Each injects one crash, after the first request is delivered."""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple

import pytest

import journal
from journal import NotPerformed
from journal.testing import FakeProvider, crash_points

PROVIDERS: Final[dict[str, Callable[[], FakeProvider]]] = {
    "plain": FakeProvider,
    "searchable": FakeProvider,
    "proving": partial(FakeProvider, proves_absence=True),
    "deduplicating": partial(FakeProvider, deduplicates=True),
}
Action = Callable[[FakeProvider, str], Any]


@pytest.fixture(autouse=True)
def one_crash(only_crash: Callable[[int], None]) -> None:
    only_crash(2)


def send(provider: FakeProvider, key: str) -> str:
    return provider.deliver(key)


def send_missing(provider: FakeProvider, key: str) -> str:
    try:
        return provider.find(key) or provider.deliver(key)
    except NotPerformed:
        return provider.deliver(key)


def send_two(provider: FakeProvider, key: str) -> list[str]:
    return [send_missing(provider, key), send_missing(provider, f"{key}/copy")]


def send_with_random_key(provider: FakeProvider, key: str) -> str:
    return provider.deliver(f"{key}/{uuid.uuid4()}")


def swallow(provider: FakeProvider, key: str) -> str:
    with contextlib.suppress(TimeoutError):
        return send_missing(provider, key)
    return "sent"


def swallow_one_of_two(provider: FakeProvider, key: str) -> list[str]:
    return [swallow(provider, f"{key}/copy"), send_missing(provider, key)]


def swallow_all(provider: FakeProvider, key: str) -> str:
    with contextlib.suppress(TimeoutError):
        provider.deliver(key)
        provider.deliver(f"{key}/copy")
    return "sent"


def resend(provider: FakeProvider, key: str, suffix: str) -> str:
    try:
        return provider.deliver(key)
    except TimeoutError:
        return provider.deliver(key + suffix)


def find(provider: FakeProvider, key: str) -> str | None:
    return provider.find(key)


def find_two(provider: FakeProvider, key: str) -> str | None:
    return provider.find(f"{key}/copy") and provider.find(key)


def find_any(provider: FakeProvider, key: str) -> str | None:
    return next((str(name) for name in provider.deliveries() if str(name).startswith(f"{key}/")), None)


def find_wrong(provider: FakeProvider, key: str) -> str | None:
    return provider.find(f"order {key}")


def reject() -> None:
    raise NotPerformed("no such address")


def serve(path: str, provider: FakeProvider, run: Action, reconcile: Action | None, *, is_done: bool) -> None:
    """Run one permanently failing effect, then try two others twice each. The first request times out."""
    provider.fail_next(TimeoutError, is_done=is_done)
    with journal.open(path, grace=0) as j:
        if j.get_effect("closed") is None:
            with contextlib.suppress(journal.EffectFailedError):
                j.effect("closed", run=reject, reconcile=lambda: None)
        for key in "aabb":
            with contextlib.suppress(journal.EffectUnresolvedError, TimeoutError):
                if reconcile:
                    j.effect(
                        key, run=partial(run, provider, key), reconcile=partial(call_reconcile, provider, reconcile)
                    )
                else:
                    j.run_effect(key, partial(run, provider, key))


def call_reconcile(provider: FakeProvider, reconcile: Action) -> Any:
    return reconcile(provider, str(journal.current_attempt().key))


def no_lookup(_provider: FakeProvider, _key: str) -> None:
    pass


class Service(NamedTuple):
    run: Action
    reconcile: Action = find
    maps_keys: bool = False


def failed_categories(service: Service, kind: str, *, is_done: bool) -> set[str]:
    """Return the categories for which `check` fails."""
    provider = PROVIDERS[kind]()
    reconcile = {"plain": no_lookup, "deduplicating": None}.get(kind, service.reconcile)
    scenario = partial(serve, provider=provider, run=service.run, reconcile=reconcile, is_done=is_done)
    try:
        crash_points(
            scenario, provider, key_of=(lambda name: name.split("/")[0]) if service.maps_keys else None
        ).check()
    except RuntimeError as error:
        return {"duplicated" if "is duplicated even without a crash" in str(error) else str(error)}
    except AssertionError as error:
        return {line.split(":")[0] for line in str(error).splitlines()[1:] if not line.startswith("hint:")}
    return set()


@pytest.mark.parametrize("is_done", [True, False])
@pytest.mark.parametrize(
    "service, kind",
    [
        *[(Service(send), kind) for kind in PROVIDERS],
        *[(Service(send_two, find_two, maps_keys=kind == "proving"), kind) for kind in ("searchable", "proving")],
        (Service(send_with_random_key, find_any, maps_keys=True), "searchable"),
    ],
)
def test_correct_service_passes(service: Service, kind: str, is_done: bool) -> None:
    assert failed_categories(service, kind, is_done=is_done) == set()


@pytest.mark.parametrize(
    "service, kind, is_done, category",
    [
        *[(Service(send, find_wrong), "searchable", is_done, "overlooked") for is_done in (True, False)],
        *[(Service(send, find_wrong), "proving", is_done, "duplicated") for is_done in (True, False)],
        *[(Service(swallow), kind, False, "lost") for kind in ("searchable", "deduplicating")],
        *[
            (Service(swallow_one_of_two, find_two, maps_keys=kind != "plain"), kind, False, "lost")
            for kind in ("plain", "proving")
        ],
        (Service(swallow_all, find_two), "searchable", True, "lost"),
        *[(Service(partial(resend, suffix="")), kind, True, "duplicated") for kind in ("searchable", "proving")],
        *[
            (Service(partial(resend, suffix="/2"), maps_keys=kind == "searchable"), kind, True, "duplicated")
            for kind in ("searchable", "deduplicating")
        ],
    ],
)
def test_incorrect_service_is_reported_in_one_category(
    service: Service, kind: str, is_done: bool, category: str
) -> None:
    assert failed_categories(service, kind, is_done=is_done) == {category}


def forget_receipt(path: str, bank: FakeProvider, mailer: FakeProvider) -> None:
    """Charge and send a receipt, but wrongly skip the receipt if the charge needs reconciling."""
    bank.fail_next(TimeoutError)

    def settle(provider: FakeProvider, key: str) -> None:
        j.effect(key, run=partial(send, provider, key), reconcile=partial(call_reconcile, provider, find))

    with journal.open(path, grace=0) as j:
        if "closed" in j.streams():
            return
        settle(mailer, "order")
        try:
            settle(bank, "charge")
            settle(mailer, "receipt")
        except journal.EffectUnresolvedError:
            settle(bank, "charge")
        j.append("closed", 7, op_id="7")


def test_effect_skipped_after_a_fault_is_lost() -> None:
    bank, mailer = FakeProvider(), FakeProvider()

    report = crash_points(partial(forget_receipt, bank=bank, mailer=mailer), bank, mailer)

    assert [(violation.key, violation.number) for violation in report.lost] == [("receipt", 0)]
