"""A refusal of the credentials is not final, and one from a gateway does not hide an earlier attempt's success."""

import queue
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest

import journal
from journal import Accepted, Intent, Journal, NotPerformed, Retry, Uncertain
from journal.contrib import http
from journal.testing import ManualClock
from tests.support.async_adapter import AsyncFacade
from tests.support.consumers import run_consumer
from tests.support.http_server import TLS, Server, serve
from tests.support.restores import Placed, Shop
from tests.support.stubs import Stub
from tests.support.threads import wait_until

Charge = Callable[..., str]

DAY = 86_400

on_lmdb = pytest.mark.parametrize("new_journal_location", ["lmdb"], indirect=True)


class Crash(BaseException):
    """Ends a call as the death of its process would."""


@pytest.fixture(params=["sync", "async"])
def j(request: pytest.FixtureRequest, new_journal_location: Callable[[], Any], clock: ManualClock) -> Iterator[Journal]:
    with closing(AsyncFacade()) as facade:
        open_journal: Any = facade.open if request.param == "async" else journal.open
        with closing(open_journal(new_journal_location(), create=True, clock=clock, grace=0)) as j:
            yield j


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


def checkout(j: Journal, charge: Charge, lookup: Callable[[], object] | None = None, *, passes: int = 1) -> str:
    """Recover an order, even past an uncertain charge. Return why the last pass stopped, or the charge's outcome."""
    j.append("orders", 1, op_id="a")
    intent = Intent(
        "charge", charge, reconcile=lookup, idempotent=DAY, permanent=http.Rejected, on_uncertain="continue"
    )
    stopped = None
    for _ in range(passes):
        stopped = j.recover(0, intents=lambda _: [intent]).stopped
    if stopped:
        return f"stopped: {stopped.reason}"
    (record,) = j.effects()
    return "declined" if record.reason == "permanent" else record.phase


def resolve(j: Journal, outcome: Accepted[str] | NotPerformed | Uncertain) -> None:
    (record,) = j.effects()
    j.admin.resolve(record.key, outcome, expected_position=record.position, actor="ann", reason="checked")


def charge_and_ship(charge: Charge, _: object, **options: Any) -> list[Intent]:
    return [
        Intent("charge", charge, idempotent=DAY, permanent=http.Rejected, **options),
        Intent("ship", lambda: "shipped", idempotent=False),
    ]


@on_lmdb
@pytest.mark.parametrize(
    "script, result",
    [
        ([502, 404, 200], "accepted"),
        (["stay silent", 401, 200], "accepted"),
        ([502, 429, 403, 200], "accepted"),
        ([502, 400, 200], "accepted"),
        ([502, 402], "declined"),
        ([502, 404, 422, 200], "accepted"),
        ([400], "declined"),
        ([407, 200], "accepted"),
        ([421, 423, 425, 200], "accepted"),
        ([499, 200], "accepted"),
        ([403], "declined"),
        ([404], "declined"),
        ([429, 404], "declined"),
    ],
)
def test_only_a_declined_payment_is_final_after_an_unknown_outcome(
    j: Journal, server: Server, charge: Charge, script: list[int | str], result: str
) -> None:
    server.script += script
    checkout(j, charge)
    wait_until(lambda: server.keys)  # A timeout can expire before the server has read the request.
    assert checkout(j, charge, passes=len(script)) == result
    assert server.keys == server.keys[:1] * len(script)


@pytest.mark.parametrize(
    "status, result", [(401, "stopped: uncertain"), (404, "stopped: uncertain"), (502, "uncertain")]
)
def test_refusal_between_unknown_outcomes_stops_recovery_once_the_key_has_expired(
    j: Journal, clock: ManualClock, server: Server, charge: Charge, status: int, result: str
) -> None:
    server.script += [502, status, 502]
    assert checkout(j, charge, passes=3) == "stopped: failed"

    clock.advance(DAY)
    assert checkout(j, charge, passes=2) == result
    assert len(server.keys) == 3


@on_lmdb
@pytest.mark.parametrize(
    "answer, result",
    [
        ("found", "accepted"),
        (NotPerformed("no charge"), "declined"),
        (None, "stopped: uncertain"),
        (ConnectionError(), "stopped: unresolved"),
    ],
)
def test_refusal_stops_recovery_unless_the_lookup_settles_the_effect(
    j: Journal, clock: ManualClock, server: Server, charge: Charge, answer: object, result: str
) -> None:
    server.script += [502, 404, 404]
    lookup = Stub(answer)
    assert checkout(j, charge, lookup, passes=2) == "stopped: failed"

    clock.advance(DAY)
    assert checkout(j, charge, lookup, passes=2) == result


@on_lmdb
@pytest.mark.parametrize("pause, reason", [(100, "failed"), (DAY, "uncertain")])
@pytest.mark.parametrize(
    "outcome, result", [(Accepted("found"), "accepted"), (NotPerformed("no"), "declined"), (Uncertain(), "uncertain")]
)
def test_resolving_a_refused_effect_lets_recovery_continue(
    j: Journal,
    clock: ManualClock,
    server: Server,
    charge: Charge,
    *,
    pause: int,
    reason: str,
    outcome: Any,
    result: str,
) -> None:
    server.script += [502, 404, 404, 404]
    checkout(j, charge, passes=2)
    clock.advance(pause)
    assert checkout(j, charge) == f"stopped: {reason}"

    resolve(j, outcome)
    assert checkout(j, charge) == result


@on_lmdb
def test_refusal_before_a_resolution_no_longer_stops_recovery(
    j: Journal, clock: ManualClock, server: Server, charge: Charge
) -> None:
    server.script += [502, 404, 502]
    checkout(j, charge, passes=2)
    resolve(j, NotPerformed("no"))
    checkout(j, charge)

    clock.advance(DAY)
    assert checkout(j, charge) == "uncertain"


def test_paid_order_waits_for_an_operator_if_its_retry_is_rejected(
    new_journal_location: Callable[[], str], clock: ManualClock, server: Server, charge: Charge
) -> None:
    server.script = ["close in the status", 400]
    with journal.open(new_journal_location(), create=True, clock=clock) as j:
        j.append("orders", 1, op_id="a")
        recover = partial(j.recover, "orders", intents=partial(charge_and_ship, charge), start="beginning")
        assert recover().stopped
        assert recover().stopped

        clock.advance(DAY)
        assert recover().stopped
        assert j.admin.status().needs_operator

        resolve(j, Accepted("paid"))
        assert recover().stopped is None
        assert j.result("ship") == "shipped"
    assert len(server.keys) == 2


def test_refused_direct_call_raises_until_it_is_resolved(
    j: Journal, clock: ManualClock, server: Server, charge: Charge
) -> None:
    def call() -> str:
        return j.run_effect("charge", charge, idempotent=DAY, permanent=http.Rejected)

    server.script += [502, 404]
    for expected in (httpx.HTTPStatusError, http.Rejected):
        with pytest.raises(expected):
            call()
    clock.advance(DAY)
    with pytest.raises(journal.EffectUnresolvedError):
        call()
    resolve(j, Accepted("found"))
    assert call() == "found"


def test_refusal_after_a_crash_is_retried(tmp_path: Path, server: Server, charge: Charge) -> None:
    def charge_and_crash() -> str:
        charge()
        raise Crash

    server.script += [200, 404, 200]
    with journal.open(tmp_path / "journal", create=True) as j:
        j.append("orders", 1, op_id="a")
        with pytest.raises(Crash):
            j.recover(0, intents=partial(charge_and_ship, charge_and_crash))
    with journal.open(tmp_path / "journal") as j:
        assert j.recover(0, intents=partial(charge_and_ship, charge)).stopped
        assert j.recover(0, intents=partial(charge_and_ship, charge)).ran == 2


@pytest.mark.parametrize("lost, refusal", [([200], 404), ([200], 402), ([502, 404], 404)])
def test_refusal_after_a_lost_attempt_is_retried(
    tmp_path: Path,
    new_journal_location: Callable[[], str],
    server: Server,
    charge: Charge,
    lost: list[int],
    refusal: int,
) -> None:
    def recover_twice() -> None:
        for _ in range(2):
            shop.j.recover(0, intents=lambda _: [Intent("charge", charge, idempotent=DAY, permanent=http.Rejected)])

    server.script += [*lost, refusal, 200]
    with ExitStack() as stack:
        shop = Shop(tmp_path, stack, [new_journal_location()])
        shop.lose(recover_twice)
        shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
        recover_twice()
        assert shop.j.result("charge") == "paid"
    assert server.script == []


@pytest.mark.parametrize("on_unresolved", ["retry", lambda *_: "retry"], ids=["constant", "function"])
def test_recover_stays_at_a_refused_effect_until_it_is_resolved(
    j: Journal, clock: ManualClock, server: Server, charge: Charge, on_unresolved: Any
) -> None:
    server.script += [502, 404]
    j.append("orders", 1, op_id="a")
    intents = partial(charge_and_ship, charge, on_uncertain="continue")
    recover = partial(j.recover, 0, intents=intents, on_unresolved=on_unresolved)
    for pause, reason in [(0, "failed"), (0, "failed"), (DAY, "uncertain"), (0, "uncertain")]:
        clock.advance(pause)
        stopped = recover().stopped
        assert stopped is not None
        assert (stopped.key, stopped.reason) == ("charge", reason)
    with pytest.raises(journal.EffectUnresolvedError) as raised:
        j.run_effect("charge", charge)
    assert j.get_effect("ship") is None
    j.admin.resolve(
        "charge", Uncertain(), expected_position=raised.value.record.position, actor="ann", reason="checked"
    )
    assert recover().ran == 1


def test_consumer_stays_at_a_refused_effect_until_it_is_resolved(
    j: Journal, clock: ManualClock, server: Server, charge: Charge
) -> None:
    passes: queue.Queue[object] = queue.Queue()

    def intents(event: object) -> list[Intent]:
        passes.put(event)
        if not server.script:
            clock.advance(DAY)
        return charge_and_ship(charge, event, on_uncertain="continue")

    server.script += [502, 404]
    event = j.append("orders", 1, op_id="a")
    retry = Retry(initial=0.01, maximum=0.01)
    with ThreadPoolExecutor() as pool, closing(j):
        pool.submit(run_consumer, j, "orders", intents=intents, start="beginning", retry=retry)
        for _ in ("502", "404", "becomes uncertain", "stays uncertain"):
            passes.get(timeout=30)
        (record,) = j.effects()
        assert (record.key, record.phase, record.reason) == ("charge", "uncertain", "refused")
        j.admin.resolve("charge", Accepted("paid"), expected_position=record.position, actor="ann", reason="checked")
        j.wait_for_cursor("orders", event.position, timeout=30)
        assert j.get_effect("ship") is not None


def test_new_work_in_a_restored_journal_can_fail_permanently_after_a_refusal(
    server: Server, charge: Charge, tmp_path: Path
) -> None:
    with ExitStack() as stack:
        shop = Shop(tmp_path, stack, [tmp_path / "restored"])
        shop.lose(lambda: shop.j.effect("mail", run=shop.send))
        shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
        shop.j.append("new", Placed(), op_id="1")
        server.script = [502, 404, 402]
        intent = Intent("charge", charge, idempotent="forever", reconcile="repeat", permanent=http.Rejected)

        for reason in ("run-failed", "refused", "permanent"):
            shop.j.recover(0, intents=lambda _: [intent], stream="new")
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


def test_expired_credentials_after_an_unknown_outcome_are_not_final(j: Journal, server: Server, charge: Charge) -> None:
    server.script = [502, 401, 401]
    assert checkout(j, charge, passes=3) == "stopped: failed"
    assert checkout(j, charge) == "accepted"


@on_lmdb
def test_own_subclass_is_final_for_expired_credentials(j: Journal, server: Server, charge: Charge) -> None:
    class RevokedError(http.Rejected):
        pass

    def charge_as_customer() -> str:
        try:
            return charge()
        except http.Rejected as error:
            raise RevokedError("revoked", request=error.request, response=error.response) from error

    server.script = [401]
    assert checkout(j, charge_as_customer) == "declined"


@on_lmdb
def test_expired_credentials_after_a_successful_request_do_not_repeat_it(
    j: Journal, server: Server, charge: Charge
) -> None:
    def charge_and_fetch_receipt() -> None:
        charge()
        raise http.Rejected("expired", request=httpx.Request("GET", server.url), response=httpx.Response(401))

    with pytest.raises(journal.EffectUnresolvedError):
        j.effect("charge", run=charge_and_fetch_receipt, permanent=http.Rejected)
    assert j.effect("charge", run=charge_and_fetch_receipt, permanent=http.Rejected) == Uncertain()
    assert len(server.keys) == 1


class Declined(Exception):
    pass


class RepeatingShop:
    """Charges at a bank without a lookup, and undoes the order if the charge fails for good."""

    def __init__(self, j: Journal, charge: Callable[[], str], permanent: type[Exception]) -> None:
        self._j = j
        self.undo = Stub(None)
        self._charge = Intent(
            "charge",
            charge,
            reconcile="repeat",
            idempotent=DAY,
            permanent=permanent,
            on_permanent_failure=lambda error: [Intent("undo", self.undo, idempotent=False)],
        )
        j.append("orders", 1, op_id="a")

    def work(self, calls: int) -> None:
        for _ in range(calls):
            self._j.recover("orders", intents=lambda _: [self._charge])


def declining_every_4xx(charge: Charge) -> str:
    try:
        return charge()
    except httpx.HTTPStatusError as error:
        if error.response.is_client_error:
            raise Declined from None
        raise


@pytest.mark.parametrize("status", [401, 403, 404, 407, 408, 409, 421, 423, 425])
def test_own_exception_for_a_repeat_that_was_turned_away_is_no_answer(
    j: Journal, server: Server, charge: Charge, status: int
) -> None:
    shop = RepeatingShop(j, partial(declining_every_4xx, charge), Declined)
    server.script = [503, status, 200]

    shop.work(calls=3)

    assert (j.result("charge"), shop.undo.count) == ("paid", 0)


def charge_with_httpx(url: str) -> str:
    httpx.post(url, json=1, verify=TLS, trust_env=False).raise_for_status()
    return "paid"


def charge_with_urllib(url: str) -> str:
    try:
        urllib.request.urlopen(url, b"1").close()
    except urllib.error.HTTPError as error:
        error.close()
        if error.code < 500:
            raise Declined from error
        raise
    return "paid"


@on_lmdb
@pytest.mark.parametrize("status", [401, 429])
@pytest.mark.parametrize("client", ["httpx", "urllib"])
def test_repeat_that_was_turned_away_is_no_answer_without_the_helper(
    j: Journal, server: Server, client: str, status: int
) -> None:
    charges = {
        "httpx": partial(declining_every_4xx, partial(charge_with_httpx, server.url)),
        "urllib": partial(charge_with_urllib, server.url),
    }
    shop = RepeatingShop(j, charges[client], Declined)
    server.script = [503, status, 200]

    shop.work(calls=3)

    assert (j.result("charge"), shop.undo.count) == ("paid", 0)


@on_lmdb
@pytest.mark.parametrize("script", [[503, 402], [503, 422], [401], [409]], ids=str)
def test_own_exception_for_a_decline_is_final(j: Journal, server: Server, charge: Charge, script: list[Any]) -> None:
    shop = RepeatingShop(j, partial(declining_every_4xx, charge), Declined)
    server.script = list(script)

    shop.work(calls=3)

    assert (len(server.keys), shop.undo.count) == (len(script), 1)


@on_lmdb
@pytest.mark.parametrize("status, undo_count", [(402, 1), (401, 0), (404, 0)])
def test_only_a_402_answers_a_repeat_if_every_rejection_is_permanent(
    j: Journal, server: Server, charge: Charge, status: int, undo_count: int
) -> None:
    shop = RepeatingShop(j, charge, http.Rejected)
    server.script = [503, status, 200]

    shop.work(calls=3)

    assert shop.undo.count == undo_count


@on_lmdb
def test_gateway_that_gives_up_on_a_performed_request_does_not_undo_the_order(
    j: Journal, server: Server, charge: Charge
) -> None:
    shop = RepeatingShop(j, partial(declining_every_4xx, charge), Declined)
    server.script = [499, 200]

    shop.work(calls=2)

    assert (j.result("charge"), shop.undo.count) == ("paid", 0)


def raise_for_status(response: httpx.Response) -> None:
    response.raise_for_status()


class UnknownTransport(httpx.BaseTransport):
    """Doesn't report its transmissions, and so may have retried."""

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        return httpx.Response(409)


@on_lmdb
@pytest.mark.parametrize(
    "options, undo_count",
    [({"event_hooks": {"response": [raise_for_status]}}, 1), ({"transport": UnknownTransport()}, 0)],
    ids=["hook", "unknown transport"],
)
def test_first_conflict_is_only_an_answer_if_the_helper_has_seen_every_transmission(
    j: Journal, server: Server, options: dict[str, Any], undo_count: int
) -> None:
    def charge() -> str:
        with httpx.Client(verify=TLS, trust_env=False, **options) as client:
            return http.send(client, client.build_request("POST", server.url)).text

    shop = RepeatingShop(j, partial(declining_every_4xx, charge), Declined)
    server.script = [409]

    shop.work(calls=1)

    assert shop.undo.count == undo_count


class SoldOut(http.Rejected):
    is_answer = True


def book(charge: Charge) -> str:
    try:
        return charge()
    except http.Rejected as error:
        raise SoldOut("sold out", request=error.request, response=error.response) from error


@on_lmdb
def test_own_subclass_with_is_answer_ends_the_repeats(j: Journal, server: Server, charge: Charge) -> None:
    shop = RepeatingShop(j, partial(book, charge), SoldOut)
    server.script = [503, 422]

    shop.work(calls=2)

    assert shop.undo.count == 1


@on_lmdb
def test_own_subclass_with_is_answer_does_not_overrule_a_lookup(j: Journal, server: Server, charge: Charge) -> None:
    server.script = [503, 422]

    assert checkout(j, partial(book, charge), lambda: "paid", passes=3) == "accepted"


@on_lmdb
def test_throttle_from_the_helper_proves_that_nothing_happened(
    j: Journal, server: Server, charge: Charge, clock: ManualClock
) -> None:
    shop = RepeatingShop(j, charge, http.Rejected)
    server.script = [429]
    shop.work(calls=1)
    clock.advance(2 * DAY)  # An effect in doubt would now be uncertain, because its key has expired.

    shop.work(calls=1)

    assert j.result("charge") == "paid"
