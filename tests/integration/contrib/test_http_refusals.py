"""A refusal of the credentials is not final, and one from a gateway does not hide an earlier attempt's success."""

import queue
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest

import journal
from journal import Accepted, EffectFailedError, EffectUncertainError, Intent, Journal, NotPerformed, Retry, Uncertain
from journal.contrib import http
from journal.testing import ManualClock, fast_forward
from tests.support.apps import DAY, Crash, Service, by_order, status
from tests.support.http_server import TLS, Server, serve
from tests.support.restores import Placed, Shop
from tests.support.threads import wait_until

Charge = Callable[..., str]

LENIENT: dict[str, Any] = {
    "idempotent": DAY,
    "permanent": http.Rejected,
    "once_per": by_order,
    "on_uncertain": "continue",
    "on_exhausted": "raise",
}
KEY = ("charge", 1)
ALL_RETRIES = (0, 100, 100, 100, 100, 100)

on_lmdb = pytest.mark.parametrize("new_journal_location", ["lmdb"], indirect=True)


@pytest.fixture
def server() -> Iterator[Server]:
    yield from serve()


@pytest.fixture
def charge(server: Server) -> Charge:
    def charge(order: int = 1) -> str:
        timeout = httpx.Timeout(60, read=0.01 if server.script[:1] == ["stay silent"] else 60)
        with httpx.Client(verify=TLS, timeout=timeout, trust_env=False) as client:
            http.send(client, client.build_request("POST", server.url, json=order))
        return "paid"

    return charge


def checkout(service: Service, charge: Charge, lookup: Any = None) -> Any:
    effect = service.effect(charge, lookup, **LENIENT)

    async def fulfil(order: int) -> Any:
        try:
            return await effect(order)
        except EffectFailedError:
            return "declined"

    return service.handler(fulfil)


def charge_and_ship(charge: Charge, _: object) -> list[Intent]:
    return [
        Intent("charge", charge, idempotent=DAY, permanent=http.Rejected),
        Intent("ship", lambda: "shipped", idempotent=False),
    ]


@on_lmdb
@pytest.mark.parametrize(
    "script, result",
    [
        ([502, 404, 200], "paid"),
        (["stay silent", 401, 200], "paid"),
        ([502, 429, 403, 200], "paid"),
        ([502, 400], "declined"),
        ([502, 402], "declined"),
        ([502, 404, 422], "declined"),
        ([407, 200], "paid"),
        ([403], "declined"),
        ([404], "declined"),
        ([429, 404], "declined"),
        ([502, 502, 502], None),
    ],
)
def test_only_a_refusal_of_the_content_is_final_after_an_unknown_outcome(
    service: Service, server: Server, charge: Charge, script: list[int | str], result: str | None
) -> None:
    server.script += script
    job = checkout(service, charge).submit(1, id="a")
    service.recover()
    wait_until(lambda: server.keys)  # A timeout can expire before the server has read the request.
    service.recover(*ALL_RETRIES)
    assert job.result(0) == result
    assert server.keys == server.keys[:1] * len(script)


def test_jobs_that_share_a_refused_key_park_until_a_retry(service: Service, server: Server, charge: Charge) -> None:
    server.script += [502, 404, 502, 502, 502, 502]
    fulfil = checkout(service, charge)
    jobs = []
    for name in ("gets the refusal", "gets only 502"):
        job = fulfil.submit(1, id=name)
        jobs.append(job)
        service.recover(*ALL_RETRIES)
        assert status(job) == ("parked", "retries-exhausted")
        assert "an earlier attempt may have happened" in job.info().error
    for job in jobs:
        job.retry()
        service.recover()
        assert job.result(0) == "paid"
    assert len(server.keys) == 7


@on_lmdb
@pytest.mark.parametrize(
    "answer, after_attempts, after_window",
    [
        ("found", "found", "found"),
        (NotPerformed("no charge"), "declined", "declined"),
        (None, "retries-exhausted", "uncertain"),
        (ConnectionError(), "retries-exhausted", "uncertain"),
    ],
)
@pytest.mark.parametrize("has_window_ended", [False, True])
def test_refused_job_parks_unless_its_lookup_settles_the_effect(
    service: Service,
    server: Server,
    charge: Charge,
    *,
    answer: object,
    after_attempts: str,
    after_window: str,
    has_window_ended: bool,
) -> None:
    def find(_: int) -> object:
        if isinstance(answer, Exception):
            raise answer
        return answer

    server.script += [502, 404, 404]
    job = checkout(service, charge, find).submit(1, id="a")
    service.recover(0, 100, DAY if has_window_ended else 0, *ALL_RETRIES)
    info = job.info()
    assert (info.reason or info.result) == (after_window if has_window_ended else after_attempts)


@on_lmdb
@pytest.mark.parametrize("pause, reason", [(100, "retries-exhausted"), (DAY, "uncertain")])
@pytest.mark.parametrize(
    "outcome, result", [(Accepted("found"), "found"), (NotPerformed("no"), "declined"), (Uncertain(), None)]
)
def test_resolving_a_refused_effect_continues_its_jobs(
    service: Service, server: Server, charge: Charge, *, pause: int, reason: str, outcome: object, result: str | None
) -> None:
    server.script += [502] + [404] * 6
    fulfil = checkout(service, charge)
    first = fulfil.submit(1, id="a")
    service.recover(0, 100, pause)
    second = fulfil.submit(1, id="b")
    service.recover(*ALL_RETRIES)
    assert status(first) == status(second) == ("parked", reason)
    service.resolve(KEY, outcome)
    service.recover(*ALL_RETRIES)
    assert first.result(0) == second.result(0) == result


@on_lmdb
def test_refusal_before_a_resolution_no_longer_parks_the_job(service: Service, server: Server, charge: Charge) -> None:
    server.script += [502, 404, 404, 502, 502, 502]
    job = checkout(service, charge).submit(1, id="a")
    service.recover(*ALL_RETRIES)
    service.resolve(KEY, NotPerformed("no"))
    service.recover(*ALL_RETRIES)
    assert job.result(0) is None


def test_refused_direct_call_raises_until_it_is_resolved(service: Service, server: Server, charge: Charge) -> None:
    server.script += [502, 404]
    effect = service.effect(charge, **LENIENT)
    for expected in (httpx.HTTPStatusError, http.Rejected):
        with pytest.raises(expected):
            service.finish(effect(1))
    service.recover(DAY)
    with pytest.raises(EffectUncertainError):
        service.finish(effect(1))
    service.resolve(KEY, Uncertain())
    assert service.finish(effect(1)) is None


def test_refusal_after_a_crash_is_retried(tmp_path: Path, server: Server, charge: Charge) -> None:
    def charge_and_crash() -> str:
        charge()
        raise Crash

    server.script += [200, 404, 200]
    with journal.open(tmp_path / "journal") as j:
        j.append("orders", 1, op_id="a")
        with pytest.raises(Crash):
            j.recover(intents=partial(charge_and_ship, charge_and_crash))
    with journal.open(tmp_path / "journal") as j:
        assert j.recover(intents=partial(charge_and_ship, charge)).stopped
        assert j.recover(intents=partial(charge_and_ship, charge)).ran == 2


@pytest.mark.parametrize("lost", [[200], [502, 404]])
def test_refusal_after_a_lost_attempt_is_retried(
    tmp_path: Path, new_journal_location: Callable[[], str], server: Server, charge: Charge, lost: list[int]
) -> None:
    server.script += [*lost, 404, 200]
    with ExitStack() as stack:
        shop = Shop(tmp_path, stack, [new_journal_location()])
        effect = shop.app.effect(retry=Retry(attempts=2), **LENIENT)(charge)

        @shop.app.handler
        def fulfil(order: int) -> Any:
            return effect(order)

        job = fulfil.submit(1, id="a")
        shop.lose(lambda: fast_forward(shop.app, shop.clock))
        shop.j.confirm_restored(logs=shop.logs)
        fast_forward(shop.app, shop.clock)
        assert job.result(0) == "paid"
    assert server.script == []


@pytest.mark.parametrize("on_unresolved", ["retry", lambda *_: "retry"], ids=["constant", "function"])
def test_recover_stays_at_a_refused_effect_until_it_is_resolved(
    j: Journal, clock: ManualClock, server: Server, charge: Charge, on_unresolved: Any
) -> None:
    server.script += [502, 404]
    j.append("orders", 1, op_id="a")
    intents = partial(charge_and_ship, charge)
    recover = partial(j.recover, intents=intents, on_uncertain="continue", on_unresolved=on_unresolved)
    for pause, reason in [(0, "failed"), (0, "failed"), (DAY, "uncertain"), (0, "uncertain")]:
        clock.advance(pause)
        stopped = recover().stopped
        assert stopped is not None
        assert (stopped.key, stopped.reason) == ("charge", reason)
    with pytest.raises(journal.EffectUnresolvedError) as raised:
        j.run_effect("charge", charge)
    assert j.record("ship") is None
    j.resolve("charge", Uncertain(), expected_position=raised.value.record.position, reason="checked")
    assert recover().ran == 1


def test_consumer_stays_at_a_refused_effect_until_it_is_resolved(
    j: Journal, clock: ManualClock, server: Server, charge: Charge
) -> None:
    passes: queue.Queue[object] = queue.Queue()

    def intents(event: object) -> list[Intent]:
        passes.put(event)
        if not server.script:
            clock.advance(DAY)
        return charge_and_ship(charge, event)

    server.script += [502, 404]
    event = j.append("orders", 1, op_id="a")
    retry = Retry(initial=0.01, maximum=0.01)
    with ThreadPoolExecutor() as pool, closing(j):
        pool.submit(j.consume, "orders", intents=intents, start="beginning", on_uncertain="continue", retry=retry)
        for _ in ("502", "404", "becomes uncertain", "stays uncertain"):
            passes.get(timeout=30)
        (record,) = j.effects()
        assert (record.key, record.phase, record.reason) == ("charge", "uncertain", "refused")
        j.resolve("charge", Accepted("paid"), expected_position=record.position, reason="checked")
        j.wait_for_cursor("orders", event.position, timeout=30)
        assert j.record("ship") is not None


def test_new_work_in_a_restored_journal_can_fail_permanently_after_a_refusal(
    server: Server, charge: Charge, tmp_path: Path
) -> None:
    with ExitStack() as stack:
        shop = Shop(tmp_path, stack, [tmp_path / "restored"])
        shop.lose(lambda: shop.j.effect("mail", run=shop.send))
        shop.j.confirm_restored(logs=shop.logs)
        shop.j.append("new", Placed(), op_id="1")
        server.script = [502, 404, 400]
        intent = Intent("charge", charge, idempotent="forever", permanent=http.Rejected)

        for reason in ("run-failed", "refused", "permanent"):
            shop.j.recover(intents=lambda _: [intent], stream="new")
            assert [record.reason for record in shop.j.effects()] == [reason]


def test_events_wait_until_the_credentials_are_renewed(j: Journal, server: Server, charge: Charge) -> None:
    def intents(event: journal.Committed) -> list[Intent]:
        run = partial(charge, event.data)
        return [Intent(event.effect_key("charge"), run, idempotent=False, permanent=http.Rejected)]

    orders = j.append_all("orders", [(str(order), order) for order in range(20)])
    server.script = [401] * 20
    settled = j.recover("charges", intents=intents, start="beginning")
    assert settled.stopped
    assert settled.failed_permanently == 0

    server.script = [401, 407]
    with j.consumer("charges", intents=intents, retry=Retry(initial=0.01, maximum=0.01)):
        j.wait_for_cursor("charges", orders[-1].position, timeout=30)
    assert [int(body) for body in server.bodies] == [0, 0, 0, *range(20)]


@pytest.mark.parametrize("service", ["sync"], indirect=True)
def test_jobs_wait_until_the_credentials_are_renewed(service: Service, server: Server, charge: Charge) -> None:
    effect = service.effect(charge, permanent=http.Rejected, retry=Retry(attempts=1))
    fulfil = service.calling(effect, permanent=EffectFailedError)
    jobs = [fulfil.submit(order, id=str(order)) for order in range(20)]
    server.script = [401] * 20
    service.recover()
    assert {status(job) for job in jobs} == {("parked", "retries-exhausted")}

    for job in jobs:
        job.retry()
    service.recover()
    assert {job.result(0) for job in jobs} == {"paid"}
    assert sorted(int(body) for body in server.bodies[20:]) == list(range(20))


def test_expired_credentials_after_an_unknown_outcome_park_the_job(
    service: Service, server: Server, charge: Charge
) -> None:
    server.script = [502, 401, 401]
    job = checkout(service, charge).submit(1, id="a")
    service.recover(*ALL_RETRIES)
    assert status(job) == ("parked", "retries-exhausted")


@on_lmdb
def test_own_subclass_is_final_for_expired_credentials(service: Service, server: Server, charge: Charge) -> None:
    class RevokedError(http.Rejected):
        pass

    def charge_as_customer(order: int) -> str:
        try:
            return charge(order)
        except http.Rejected as error:
            raise RevokedError("revoked", request=error.request, response=error.response) from error

    server.script = [401]
    job = checkout(service, charge_as_customer).submit(1, id="a")
    service.recover()
    assert job.result(0) == "declined"


@on_lmdb
def test_expired_credentials_after_a_successful_request_do_not_repeat_it(
    service: Service, server: Server, charge: Charge
) -> None:
    def charge_and_fetch_receipt(order: int) -> None:
        charge(order)
        raise http.Rejected("expired", request=httpx.Request("GET", server.url), response=httpx.Response(401))

    job = service.job(service.effect(charge_and_fetch_receipt, permanent=http.Rejected))
    service.recover(*ALL_RETRIES)
    assert status(job) == ("parked", "uncertain")
    assert len(server.keys) == 1
