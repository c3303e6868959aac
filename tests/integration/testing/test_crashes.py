"""Tests of `crash_points` and `after_crash`.

Each crash costs about three processes, so most tests limit the crashes with `points_max` or `only_crash`.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib.util
import multiprocessing
import os
import signal
import sys
import threading
import uuid
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from multiprocessing.connection import Client, Listener
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Found, Intent, NotPerformed
from journal.testing import CrashReport, FakeProvider, Violation, after_crash, crash_points
from journal.testing.memory import temporary_directory
from journal.testing.processes import Write, run_in_child
from tests.integration.testing import shop

KEY = "charge-7"


def charge_service(path: str, provider: FakeProvider, reconcile: Callable[[], Any] | None) -> None:

    def intents(_committed: journal.Committed) -> list[Intent]:
        options = {"idempotent": "forever"} if reconcile is None else {"on_uncertain": "continue"}
        return [Intent(KEY, run=lambda: provider.deliver(KEY), reconcile=reconcile, **options)]

    with journal.open(path, grace=0) as j:
        j.append("orders", {"total": 300}, op_id="7")
        j.recover(0, intents=intents)


def test_correct_reconcile_never_duplicates_or_loses() -> None:
    provider = FakeProvider()

    report = crash_points(partial(charge_service, provider=provider, reconcile=lambda: provider.find(KEY)), provider)

    assert (report.duplicated, report.lost, report.overlooked, report.unreached, report.untested) == ([], [], [], [], 0)
    assert {violation.key for violation in report.uncertain} == {KEY}
    assert report.crash_count > len(report.uncertain) > 0


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize(
    "provider, has_reconcile",
    [(FakeProvider(deduplicates=True), False), (FakeProvider(proves_absence=True), True)],
    ids=["deduplicates", "proves absence"],
)
def test_deduplication_or_proof_of_absence_leaves_nothing_uncertain(
    provider: FakeProvider, has_reconcile: bool
) -> None:
    reconcile = (lambda: provider.find(KEY)) if has_reconcile else None

    report = crash_points(partial(charge_service, provider=provider, reconcile=reconcile), provider, points_max=10)

    assert (report.duplicated, report.lost, report.uncertain) == ([], [], [])


def assume_not_performed() -> None:
    raise NotPerformed("assumed without checking")


def test_treating_not_found_as_not_performed_duplicates_a_late_request() -> None:
    provider = FakeProvider()

    report = crash_points(
        partial(charge_service, provider=provider, reconcile=unsafe_reconcile(provider.find)),
        provider,
        points_max=1,
    )

    assert report.duplicated == [Violation(f"request '{KEY}' in transit", KEY, 2, 1, 1)]
    with pytest.raises(AssertionError, match=r"duplicated: 'charge-7': 2 deliveries instead of 1 after crash 1"):
        report.check()


def unsafe_reconcile(find: Callable[[str], str | int | None]) -> Callable[[], Any]:
    """Return a `reconcile` that wrongly treats "not found" as "not performed"."""

    def reconcile() -> str | int:
        found = find(KEY)
        if found is None:
            raise NotPerformed("not found")
        return found

    return reconcile


def test_crash_between_two_deliveries_on_one_line_loses_the_second(only_crash: Callable[[int], None]) -> None:
    bank, mailer = FakeProvider(), FakeProvider()
    only_crash(2)

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            j.effect(KEY, run=lambda: (bank.deliver(KEY), mailer.deliver("mail"))[0], reconcile=lambda: bank.find(KEY))

    report = crash_points(scenario, bank, mailer)

    assert [str(violation) for violation in report.lost] == [
        f"'mail': 0 deliveries instead of 1 after crash 2 (request '{KEY}' delivered): the journal has no such effect"
    ]


def test_repeated_request_does_not_compensate_for_an_omitted_one(only_crash: Callable[[int], None]) -> None:
    provider = FakeProvider()
    only_crash(2)

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            j.run_effect(KEY, lambda: [provider.deliver(part) for part in "ab"[: 2 - len(provider.deliveries())]])

    report = crash_points(scenario, provider, key_of=lambda _: KEY)

    assert provider.deliveries() == {"a": 2}
    assert [(violation.key, violation.count, violation.expected) for violation in report.duplicated] == [(KEY, 2, 1)]


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("tries", [1, 2])
def test_injected_fault_occurs_once_per_trial(tries: int) -> None:
    provider = FakeProvider(deduplicates=True)

    def scenario(path: str) -> None:
        provider.fail_next(TimeoutError)
        with journal.open(path) as j:
            for key in "ab" * tries:
                with contextlib.suppress(TimeoutError):
                    j.run_effect(key, partial(provider.deliver, key))

    crash_points(scenario, provider, points_max=4).check()


def test_transient_failure_without_retry_is_unsettled(only_crash: Callable[[int], None]) -> None:
    bank, mailer = FakeProvider(proves_absence=True), FakeProvider(deduplicates=True)
    only_crash(1)

    def scenario(path: str) -> None:
        bank.fail_next(NotPerformed)
        with journal.open(path, grace=0) as j:
            if j.get_effect(KEY) is None:
                with contextlib.suppress(journal.EffectFailedError):
                    j.effect(KEY, run=lambda: bank.deliver(KEY), reconcile=lambda: bank.find(KEY))
            word = "declined" if j.unfinished() else "receipt"
            j.run_effect(word, lambda: mailer.deliver(word))

    crash_points(scenario, mailer).check()
    with pytest.raises(
        AssertionError, match=f"unsettled: '{KEY}': 0 .* without a crash: not retried after an injected fault"
    ):
        crash_points(scenario, bank, mailer).check()


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("provider", [FakeProvider(), FakeProvider(proves_absence=True)])
def test_swallowed_error_is_lost_without_a_crash(provider: FakeProvider) -> None:

    def send() -> str:
        with contextlib.suppress(ConnectionError):
            return provider.deliver(KEY)
        return "sent"

    def scenario(path: str) -> None:
        provider.fail_next(is_done=False)
        with journal.open(path, grace=0) as j:
            j.effect(KEY, run=send, reconcile=lambda: provider.find(KEY))

    report = crash_points(scenario, provider, points_max=5)

    assert [(violation.key, violation.count, violation.number) for violation in report.lost] == [(KEY, 0, 0)]
    assert (report.duplicated, report.unsettled) == ([], [])
    with pytest.raises(
        AssertionError, match=f"lost: '{KEY}': 0 deliveries without a crash: expected 1 despite the injected fault"
    ):
        report.check()


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("failing_key", "ab")
def test_cursor_saved_past_a_failed_effect_leaves_it_unsettled(failing_key: str) -> None:
    provider = FakeProvider(deduplicates=True)

    def send(key: str) -> str:
        if key == failing_key:
            provider.fail_next(NotPerformed)
        return provider.deliver(key)

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            j.append_all("mail", [(key, {}) for key in "ab"])
            j.recover(
                j.cursor("mail"), intents=lambda committed: [Intent(committed.op_id, partial(send, committed.op_id))]
            )
            j.save_cursor("mail", j.head())

    report = crash_points(scenario, provider, points_max=10)

    assert [(violation.key, violation.number) for violation in report.unsettled] == [(failing_key, 0)]
    assert (report.duplicated, report.lost) == ([], [])


def test_unused_fault_is_discarded_after_the_trial() -> None:
    provider = FakeProvider(deduplicates=True)

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            j.run_effect(KEY, lambda: provider.deliver(KEY))
        provider.fail_next()

    crash_points(scenario, provider, points_max=1).check()

    assert provider.deliver("next")


def test_duplicate_with_a_random_key_is_detected() -> None:
    provider = FakeProvider()

    def scenario(path: str) -> None:
        with journal.open(path, grace=0) as j:
            key = j.step("key", lambda: uuid.uuid4().hex)
            j.effect(KEY, run=lambda: provider.deliver(key), reconcile=unsafe_reconcile(lambda _: provider.find(key)))

    report = crash_points(scenario, provider, points_max=1, key_of=lambda _: KEY)

    assert [(violation.key, violation.count, violation.expected) for violation in report.duplicated] == [(KEY, 2, 1)]


def test_duplicate_without_a_crash_raises() -> None:
    provider = FakeProvider()

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            j.run_effect(KEY, lambda: provider.deliver(KEY) and provider.deliver(KEY))

    with pytest.raises(RuntimeError, match=rf"'{KEY}' is duplicated even without a crash\. Send each effect once"):
        crash_points(scenario, provider)


@pytest.mark.parametrize("error", [None, NotPerformed], ids=["resends", "raises NotPerformed"])
def test_treating_a_timeout_as_not_performed_raises(error: type[Exception] | None) -> None:
    provider = FakeProvider()

    def send() -> str:
        try:
            return provider.deliver(KEY)
        except TimeoutError:
            if error:
                raise error from None
            return provider.deliver(KEY)

    def scenario(path: str) -> None:
        provider.fail_next(TimeoutError)
        with journal.open(path) as j, contextlib.suppress(journal.EffectFailedError):
            j.effect(KEY, run=send, reconcile=lambda: provider.find(KEY))

    with pytest.raises(RuntimeError, match=r"even without a crash\. .* Let `run` propagate"):
        crash_points(scenario, provider)


def test_scenario_may_exit_while_an_effect_is_uncertain() -> None:
    bank, mailer = FakeProvider(), FakeProvider(deduplicates=True)

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            charge = j.effect(KEY, run=lambda: bank.deliver(KEY), reconcile=lambda: bank.find(KEY))
            if not isinstance(charge, journal.Accepted):
                sys.exit("settle it first")
            j.run_effect("receipt", lambda: mailer.deliver("receipt"))

    report = crash_points(scenario, bank, mailer, points_max=1)

    report.check()
    assert [violation.key for violation in report.uncertain] == [KEY]
    assert [violation.key for violation in report.unreached] == ["receipt"]


def test_exception_while_an_effect_is_uncertain_raises() -> None:
    provider = FakeProvider()

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            charge = j.effect(KEY, run=lambda: provider.deliver(KEY), reconcile=lambda: provider.find(KEY))
            assert charge.proof

    with pytest.raises(RuntimeError, match=r"(?s)after crash 1 .* no attribute 'proof'.*call `sys.exit`"):
        crash_points(scenario, provider, points_max=1)


def test_delivery_made_only_after_a_crash_is_duplicated() -> None:
    bank, alerts = FakeProvider(), FakeProvider()

    def scenario(path: str, again: FakeProvider) -> None:
        with journal.open(path) as j:
            charge = j.effect(KEY, run=lambda: bank.deliver(KEY), reconcile=lambda: bank.find(KEY))
            if not isinstance(charge, journal.Accepted):
                j.effect("again", run=lambda: again.deliver("again"), reconcile=lambda: again.find("again"))

    report = crash_points(partial(scenario, again=bank), bank, points_max=1)

    assert [(violation.key, violation.count, violation.expected) for violation in report.duplicated] == [
        ("again", 1, 0)
    ]
    crash_points(partial(scenario, again=alerts), bank, points_max=1).check()


def failing_reconcile(provider: FakeProvider) -> Any:
    found: Any = provider.find(KEY)
    return found and found["id"]


def test_failing_reconcile_leaves_the_effect_unsettled(only_crash: Callable[[int], None]) -> None:
    provider = FakeProvider()
    only_crash(2)

    report = crash_points(
        partial(charge_service, provider=provider, reconcile=partial(failing_reconcile, provider)), provider
    )

    assert [(violation.key, violation.count, violation.expected) for violation in report.unsettled] == [(KEY, 1, 1)]
    with pytest.raises(AssertionError, match=r"unsettled: 'charge-7': 1 delivery after crash 2"):
        report.check()


def recover_two(path: str, run: Callable[[str], Any], reconcile: Callable[[], Any] | None, **options: Any) -> None:
    """Append operations "a" and "b" and recover one effect for each."""

    def intents(committed: journal.Committed) -> list[Intent]:
        return [
            Intent(
                committed.op_id,
                run=lambda: run(committed.op_id),
                reconcile=reconcile,
                on_uncertain=None if reconcile is None else "continue",
                **options,
            )
        ]

    with journal.open(path) as j:
        j.append_all("mail", [(key, {}) for key in "ab"])
        j.recover(0, intents=intents)


def deliver_then_time_out(provider: FakeProvider, key: str) -> Any:
    raise TimeoutError(provider.deliver(key))


def deliver_then_misparse(provider: FakeProvider, key: str) -> Any:
    answer: Any = provider.deliver(key)
    return answer["id"]


class BadAddress(NotPerformed):
    pass


def reject_b(provider: FakeProvider, key: str) -> str:
    if key == "b":
        raise BadAddress("no such address")
    return provider.deliver(key)


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize(
    "run, reconcile, message",
    [
        (
            deliver_then_time_out,
            lambda: int("no answer"),
            "'a': 1 .* without a crash: reconcile-failed, ValueError: invalid",
        ),
        (deliver_then_misparse, None, "'a': 1 .* without a crash: TypeError: string indices"),
        (reject_b, lambda: None, "'b': 0 .* without a crash: BadAddress: no such address"),
    ],
    ids=["reconcile raises", "run raises", "permanent failure"],
)
def test_effect_unsettled_without_a_crash_is_reported_with_its_error(
    run: Callable[..., Any], reconcile: Callable[[], Any] | None, message: str
) -> None:
    provider = FakeProvider(deduplicates=True)
    options = {"idempotent": "forever"} if reconcile is None else {}
    service = partial(recover_two, run=partial(run, provider), reconcile=reconcile, **options)

    report = crash_points(service, provider, points_max=1)

    assert [(violation.number, violation.point) for violation in report.unsettled] == [(0, "")]
    with pytest.raises(AssertionError, match=f"unsettled: {message}"):
        report.check()


def call_each(path: str, run: Callable[[str], Any]) -> None:
    with journal.open(path) as j:
        for key in "ab":
            with contextlib.suppress(journal.EffectFailedError):
                j.effect(key, run=partial(run, key), reconcile=lambda: None)


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize(
    "service",
    [
        partial(recover_two, reconcile=None, permanent=BadAddress),
        partial(recover_two, reconcile=lambda: None, permanent=BadAddress),
        call_each,
    ],
    ids=["passed", "passed with reconcile", "caught"],
)
def test_continuing_after_a_permanent_failure_passes(service: Callable[..., None]) -> None:
    provider = FakeProvider(deduplicates=True)

    crash_points(partial(service, run=partial(reject_b, provider)), provider, points_max=4).check()


@pytest.mark.slow(nightly=True)
def test_permanent_failure_interrupted_by_a_crash_is_unsettled() -> None:
    provider = FakeProvider()

    def reconcile() -> str | None:
        return provider.find("a") if journal.current_attempt().key == "a" else str(int("no answer"))

    service = partial(recover_two, run=partial(reject_b, provider), reconcile=reconcile, permanent=BadAddress)
    report = crash_points(service, provider, points_max=10)

    assert {violation.key for violation in report.unsettled} == {"b"}
    assert 0 not in {violation.number for violation in report.unsettled}


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("is_done, exits", [(True, False), (False, False), (True, True)])
def test_uncertain_outcome_without_a_crash_passes(is_done: bool, exits: bool) -> None:
    provider = FakeProvider()

    def scenario(path: str) -> None:
        provider.fail_next(TimeoutError, is_done=is_done)
        with journal.open(path) as j:
            for key in "ab":
                while (record := j.get_effect(key)) is None or record.phase == "intent":
                    with contextlib.suppress(journal.EffectUnresolvedError):
                        j.effect(key, run=partial(provider.deliver, key), reconcile=lambda: None)
                if exits and list(j.effects(phase="uncertain")):
                    sys.exit("settle it first")

    crash_points(scenario, provider, points_max=4).check()


def test_effect_that_is_never_retried_is_unsettled(only_crash: Callable[[int], None]) -> None:
    provider = FakeProvider(deduplicates=True)
    only_crash(2)

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            if j.get_effect(KEY) is None:
                j.run_effect(KEY, lambda: provider.deliver(KEY))

    with pytest.raises(AssertionError, match=r"unsettled: .* not retried after a restart"):
        crash_points(scenario, provider).check()


def test_duplicate_on_the_second_restart_is_detected() -> None:
    provider = FakeProvider()

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            for record in list(j.effects(phase="uncertain")):
                j.clear_effect(record.key, reason="again")
            j.effect(KEY, run=lambda: provider.deliver(KEY), reconcile=lambda: provider.find(KEY))

    assert [violation.count for violation in crash_points(scenario, provider, points_max=1).duplicated] == [2]


def test_scenario_may_spread_its_work_over_restarts() -> None:
    provider = FakeProvider(deduplicates=True)

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            for number in range(3):
                j.append("orders", number, op_id=str(number))
            for event in j.read(after=j.cursor("done"), limit=1):
                j.run_effect(event.op_id, partial(provider.deliver, event.op_id))
                j.save_cursor("done", event.position)

    crash_points(scenario, provider, points_max=2).check()


def test_crash_points_works_in_a_thread_pool() -> None:
    provider = FakeProvider()

    report = asyncio.run(
        asyncio.to_thread(crash_points, partial(deliver_once, provider=provider), provider, points_max=1)
    )

    assert report.crash_count == 1


def test_concurrent_request_in_transit_is_not_overlooked(only_crash: Callable[[int], None]) -> None:
    provider = FakeProvider(seconds=0.1)
    only_crash(2)

    def settle(j: journal.Journal, key: str) -> None:
        j.effect(key, run=lambda: provider.deliver(key), reconcile=lambda: provider.find(key))

    def scenario(path: str) -> None:
        with journal.open(path) as j, ThreadPoolExecutor(2) as threads:
            list(threads.map(partial(settle, j), "ab"))

    report = crash_points(scenario, provider)

    assert (report.crash_count, report.duplicated, report.lost, report.overlooked) == (1, [], [], [])


def test_scenario_is_restarted_after_an_idle_start(only_crash: Callable[[int], None]) -> None:
    provider = FakeProvider(deduplicates=True)
    only_crash(3)

    def scenario(path: str) -> None:
        starts = Path(f"{path}.starts")
        with starts.open("a") as file:
            file.write("I")
        if starts.stat().st_size != 2:
            deliver_once(path, provider)

    crash_points(scenario, provider).check()


def test_temporary_directories_are_created_in_the_trial_directory() -> None:
    provider = FakeProvider(deduplicates=True)

    def scenario(path: str) -> None:
        with temporary_directory() as directory:
            assert Path(path).parent in directory.parents
        deliver_once(path, provider)

    crash_points(scenario, provider, points_max=1).check()


def test_installed_package_is_reported_as_untraced(tmp_path: Path) -> None:
    provider = FakeProvider()
    file = tmp_path / "site-packages" / "service.py"
    file.parent.mkdir()
    file.write_text(
        "import journal\ndef scenario(path, run):\n    with journal.open(path) as j: j.run_effect('k', run)\n"
    )
    spec = importlib.util.spec_from_file_location("service", file)
    assert spec
    assert spec.loader
    service = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(service)

    report = crash_points(partial(service.scenario, run=partial(provider.deliver, "k")), provider, points_max=1)

    assert report.untraced == [str(file)]
    assert "service.py are not crash points" in str(report)


def test_code_from_exec_is_reported_as_untraced() -> None:
    provider = FakeProvider()
    namespace: dict[str, Any] = {"journal": journal, "run": partial(provider.deliver, "k")}
    exec("def scenario(path):\n    with journal.open(path) as j: j.run_effect('k', run)\n", namespace)

    assert crash_points(namespace["scenario"], provider, points_max=1).untraced == ["<string>"]


def test_check_warns_if_effects_run_only_in_a_subprocess() -> None:
    provider = FakeProvider(deduplicates=True)

    def scenario(path: str) -> None:
        worker = multiprocessing.get_context("fork").Process(target=deliver_once, args=(path, provider))
        worker.start()
        worker.join()

    report = crash_points(scenario, provider, points_max=2)

    assert "no crash was injected during `run`" in str(report)
    with pytest.warns(UserWarning, match="no crash was injected during `run`"):
        report.check()


def test_wrong_reconcile_is_caught() -> None:
    provider = FakeProvider()

    def scenario(path: str) -> None:
        for _ in range(1_000):
            pass
        with journal.open(path, grace=0) as j:
            j.effect(KEY, run=lambda: provider.deliver(KEY), reconcile=assume_not_performed)

    report = crash_points(scenario, provider, points_max=6)

    assert {(violation.key, violation.count, violation.expected) for violation in report.duplicated} == {(KEY, 2, 1)}
    assert report.crash_count == 6
    assert 0 < report.untested < 20


def test_lookup_that_finds_a_result_after_a_refusal_has_not_overlooked_it() -> None:
    provider = FakeProvider()

    def charge() -> str:
        if journal.current_attempt().attempt > 1:
            raise BadAddress
        return provider.deliver("a")

    def scenario(path: str) -> None:
        intent = journal.Intent(
            "a", charge, reconcile=lambda: provider.find("a"), idempotent=3_600, permanent=BadAddress
        )
        with journal.open(path, grace=0) as j:
            j.append("orders", 1, op_id="1")
            j.recover("payments", intents=lambda _: [intent])

    report = crash_points(scenario, provider, points_max=5)

    assert report.overlooked == []
    assert any("its retry failed permanently" in violation.reason for violation in report.uncertain)


def test_reconcile_without_a_lookup_is_overlooked_but_passes() -> None:
    provider = FakeProvider()

    report = crash_points(partial(charge_service, provider=provider, reconcile=lambda: None), provider, points_max=5)

    report.check()
    assert {(violation.key, violation.count) for violation in report.overlooked} == {(KEY, 1)}
    assert f"{len(report.overlooked)} overlooked" in str(report)


@pytest.mark.parametrize(
    "lookup",
    [
        lambda provider: provider.find("charge 7"),
        lambda provider: dict(provider.history()[1:]).get(KEY),
        lambda provider: provider.deliveries().get("charge 7"),
        lambda provider: provider.find(KEY) and None,
    ],
    ids=["wrong key", "wrong page", "wrong row", "answer dropped"],
)
def test_lookup_that_misses_a_delivery_fails_the_check(
    only_crash: Callable[[int], None], lookup: Callable[[FakeProvider], Any]
) -> None:
    provider = FakeProvider()
    only_crash(2)

    report = crash_points(partial(charge_service, provider=provider, reconcile=lambda: lookup(provider)), provider)

    with pytest.raises(AssertionError, match=r"overlooked: 'charge-7': 1 .* queried a provider that had the delivery"):
        report.check()


def test_lookup_of_another_effects_key_fails_the_check(only_crash: Callable[[int], None]) -> None:
    provider = FakeProvider()
    only_crash(2)

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            for key in (KEY, "refund-7"):
                j.effect(key, run=partial(provider.deliver, key), reconcile=lambda: provider.find("refund-7"))

    report = crash_points(scenario, provider)

    with pytest.raises(AssertionError, match=r"overlooked: 'charge-7': 1 .* queried a provider that had the delivery"):
        report.check()


@pytest.mark.parametrize("caller", ["coroutine", "thread"])
def test_wrong_lookup_is_attributed_among_concurrent_reconciles(only_crash: Callable[[int], None], caller: str) -> None:
    provider = FakeProvider()
    only_crash(4)

    async def scenario(path: str) -> None:
        async with journal.open_async(path) as a:

            async def settle(key: str, wanted: str) -> None:
                async def run() -> str:
                    return provider.deliver(key)

                async def find() -> str | None:
                    answer = (
                        provider.find(wanted)
                        if caller == "coroutine"
                        else await asyncio.to_thread(provider.find, wanted)
                    )
                    await asyncio.sleep(0.01)  # let the calls overlap
                    return answer

                await a.effect(key, run=run, reconcile=find)

            await asyncio.gather(settle(KEY, "charge 7"), settle("mail", "mail"))

    report = crash_points(scenario, provider)

    assert {(violation.key, bool(violation.reason)) for violation in report.overlooked} == {(KEY, True)}


def test_successful_lookup_is_not_attributed_to_another_effect(only_crash: Callable[[int], None]) -> None:
    provider = FakeProvider()
    only_crash(4)

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            mail = partial(j.effect, "mail", run=lambda: provider.deliver("mail"), reconcile=lambda: None)
            j.effect(KEY, run=lambda: (provider.deliver(KEY), mail())[0], reconcile=lambda: provider.find(KEY))
            mail()

    report = crash_points(scenario, provider)

    report.check()
    assert [violation.key for violation in report.overlooked] == ["mail"]


@pytest.mark.slow(nightly=True)
def test_empty_lookup_is_not_attributed_to_another_effect() -> None:
    provider = FakeProvider(proves_absence=True)

    def scenario(path: str) -> None:
        with journal.open(path, grace=0) as j:
            mail = partial(j.effect, "mail", run=lambda: provider.deliver("mail"), reconcile=lambda: None)
            j.effect(KEY, run=lambda: (mail(), provider.deliver(KEY))[1], reconcile=lambda: provider.find(KEY))
            mail()

    report = crash_points(scenario, provider)

    report.check()
    assert {violation.key for violation in report.overlooked} == {"mail"}


def test_lookup_is_not_attributed_to_another_provider(only_crash: Callable[[int], None]) -> None:
    bank, mailer = FakeProvider(), FakeProvider()
    only_crash(1)

    def scenario(path: str) -> None:
        def charge() -> object:
            return j.effect(KEY, run=lambda: bank.deliver(KEY), reconcile=lambda: bank.find(KEY))

        with journal.open(path) as j:
            j.effect("mail", run=lambda: (mailer.deliver("mail"), charge())[0], reconcile=lambda: None)
            charge()

    report = crash_points(scenario, bank, mailer)

    report.check()
    assert [violation.key for violation in report.overlooked] == ["mail"]
    assert [violation.key for violation in report.uncertain] == [KEY]


def test_duplicate_after_an_apparently_complete_recovery_is_detected(only_crash: Callable[[int], None]) -> None:
    provider = FakeProvider()
    only_crash(2)

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            record = j.get_effect("mail")
            if record and record.phase == "accepted" and not record.proof:
                j.clear_effect("mail", reason="missing proof")
            run = partial(provider.deliver, "mail")
            j.effect("mail", run=run, reconcile=lambda: Found(None) if provider.find("mail") else None)

    report = crash_points(scenario, provider)

    assert [(violation.key, violation.count, violation.expected) for violation in report.duplicated] == [("mail", 2, 1)]


@pytest.mark.parametrize("has_fault", [False, True])
@pytest.mark.parametrize("key_of", [None, lambda key: "charge-7"])
def test_two_effects_with_one_idempotency_key_raise(key_of: Callable[[Any], Any] | None, *, has_fault: bool) -> None:
    provider = FakeProvider(deduplicates=True)

    def scenario(path: str) -> None:
        if has_fault:
            provider.fail_next()
        with journal.open(path) as j:
            for key in (KEY, "refund-7"):
                with contextlib.suppress(ConnectionError):
                    j.run_effect(key, lambda: provider.deliver(KEY))

    with pytest.raises(RuntimeError, match=r"effect 'refund-7', and 'charge-7' was deduplicated"):
        crash_points(scenario, provider, key_of=key_of)


@pytest.mark.slow(nightly=True)
def test_saving_a_cursor_counts_as_progress() -> None:
    provider = FakeProvider(deduplicates=True)

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            if not j.head():
                j.append_all("orders", [("1", {}), ("2", {})])
            for event in j.read(after=j.cursor("mails"), limit=1):
                j.run_effect(event.op_id, partial(provider.deliver, event.op_id))
                j.save_cursor("mails", event.position)

    crash_points(scenario, provider).check()


def test_providers_that_share_a_key_need_a_prefix(only_crash: Callable[[int], None]) -> None:
    bank, mailer = FakeProvider(), FakeProvider(deduplicates=True)
    only_crash(1)

    def scenario(path: str, name: Callable[[str], journal.Key]) -> None:
        with journal.open(path) as j:
            j.effect(("charge", "7"), run=lambda: bank.deliver("7"), reconcile=lambda: bank.find("7"))
            j.run_effect(("mail", "7"), lambda: mailer.deliver(name("7")))

    def key_of(key: Any) -> journal.Key:
        return key if isinstance(key, tuple) else ("charge", key)

    with pytest.raises(RuntimeError, match=r"\('mail', '7'\), and several providers use the key '7'"):
        crash_points(partial(scenario, name=str), bank, mailer, key_of=key_of)
    crash_points(partial(scenario, name=lambda key: ("mail", key)), bank, mailer, key_of=key_of).check()


def test_deliveries_outside_effects_are_lost_or_duplicated() -> None:
    provider = FakeProvider()

    report = crash_points(lambda path: shop.serve(path, provider), provider)

    assert {violation.key for violation in report.duplicated} == {"after"}
    assert {violation.key for violation in report.lost} == {"before"}
    assert any("shop.py" in violation.point for violation in report.lost)


def test_scenario_may_be_a_coroutine_function() -> None:
    provider = FakeProvider()

    async def scenario(path: str) -> None:
        async with journal.open_async(path, grace=0) as a:

            async def run() -> str:
                return provider.deliver(KEY)

            await a.effect(KEY, run=run, reconcile=assume_not_performed)

    report = crash_points(scenario, provider, points_max=6)

    assert {violation.key for violation in report.duplicated} == {KEY}


@pytest.mark.parametrize("maps_keys", [True, False])
def test_work_after_an_uncertain_effect_is_unreached(maps_keys: bool) -> None:
    bank, mailer = FakeProvider(), FakeProvider()

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            charge = j.effect(("charge", 7), run=lambda: bank.deliver("order-7"), reconcile=lambda: None)
            if isinstance(charge, journal.Accepted):
                j.effect("mail", run=lambda: mailer.deliver("mail"), reconcile=lambda: None)

    key_of = {"order-7": ("charge", 7), "mail": "mail"}.__getitem__ if maps_keys else lambda key: key
    report = crash_points(scenario, bank, mailer, points_max=8, key_of=key_of)

    report.check()
    unreached = {(violation.key, violation.blocked_by) for violation in report.unreached}
    assert ("mail", (("charge", 7),)) in unreached
    assert (("order-7", (("charge", 7),)) in unreached) is not maps_keys


def test_mismatched_keys_require_key_of(only_crash: Callable[[int], None]) -> None:
    bank, mailer = FakeProvider(), FakeProvider()
    only_crash(1)

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            charge = j.effect("charge", run=lambda: bank.deliver("charge"), reconcile=lambda: None)
            is_paid = isinstance(charge, journal.Accepted)
            j.run_effect("mail", lambda: mailer.deliver("<mail>") if is_paid else "skipped")

    with pytest.raises(RuntimeError, match=r"effect 'mail', and no effect matches '<mail>'\. .* `key_of`"):
        crash_points(scenario, bank, mailer)
    report = crash_points(scenario, bank, mailer, key_of=lambda key: key.strip("<>"))

    assert [violation.key for violation in report.lost] == ["mail"]


def test_effect_uncertain_in_the_baseline_does_not_hide_a_loss(only_crash: Callable[[int], None]) -> None:
    provider = FakeProvider()
    only_crash(-1)

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            for _ in range(2):
                with contextlib.suppress(journal.EffectUnresolvedError):
                    j.effect("a", run=lambda: int("no answer"), reconcile=lambda: None)
            if not list(j.read()):
                j.append("orders", 1, op_id="1")
                provider.deliver(KEY)

    assert [violation.key for violation in crash_points(scenario, provider).lost] == [KEY]


def generator(_path: str) -> Iterator[None]:
    yield


async def async_generator(_path: str) -> AsyncIterator[None]:
    yield


def deliver_once(path: str, provider: FakeProvider, suffix: str = "") -> None:
    with journal.open(path + suffix, create=True) as j:
        j.run_effect(KEY, lambda: provider.deliver(KEY))


def in_memory(provider: FakeProvider, _path: str) -> None:
    with journal.open(":memory:") as j:
        j.run_effect(KEY, lambda: provider.deliver(KEY))


class LocalProvider:
    """A provider whose counts are not visible to other processes."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()

    def deliveries(self) -> Counter[str]:
        return self.counts

    def clear(self) -> None:
        self.counts.clear()


def test_untestable_scenario_raises() -> None:
    provider, stub = FakeProvider(), LocalProvider()

    def count_inside(path: str) -> None:
        deliver_once(path, provider)
        stub.counts.update("a")

    for idle in (generator, async_generator):
        with pytest.raises(RuntimeError, match="the scenario is a generator"):
            crash_points(idle, provider)
    with pytest.raises(RuntimeError, match=r"provider 2 counted no deliveries .* outside the scenario's process"):
        crash_points(count_inside, provider, stub)
    for scenario in (partial(deliver_once, provider=provider, suffix="-other"), partial(in_memory, provider)):
        with pytest.raises(RuntimeError, match="never opened its journal"):
            crash_points(scenario, provider)


@pytest.mark.parametrize(
    "arguments, error",
    [
        ({"timeout": -1}, ValueError),
        ({"timeout": "1"}, TypeError),
        ({"key_of": 3}, TypeError),
        ({"points_max": 0}, ValueError),
        ({"points_max": 2.5}, ValueError),
    ],
)
def test_invalid_option_is_named(arguments: dict[str, Any], error: type[Exception]) -> None:
    with pytest.raises(error, match=next(iter(arguments))):
        crash_points(generator, FakeProvider(), **arguments)


def test_invalid_scenario_provider_or_number_raises_type_error() -> None:
    invalid: Any = "1"
    with pytest.raises(TypeError, match="at least one provider"):
        crash_points(generator)
    with pytest.raises(TypeError, match="provider must have"):
        crash_points(generator, invalid)
    with pytest.raises(TypeError, match="scenario must be"):
        crash_points(invalid, FakeProvider())
    with pytest.raises(TypeError, match="number must be"), after_crash(generator, FakeProvider(), number=invalid):
        pass


def test_keys_that_differ_between_trials_raise() -> None:
    provider = FakeProvider(deduplicates=True)

    def scenario(path: str) -> None:
        key = f"mail-{uuid.uuid4()}"
        with journal.open(path) as j:
            j.append("orders", {}, op_id="7")
            intents = [Intent(key, lambda: provider.deliver(key))]
            j.save_cursor("mail", j.recover(j.cursor("mail"), intents=lambda _: intents))

    with pytest.raises(RuntimeError, match=r"keys differ between trials: 'mail-.*, then 'mail-"):
        crash_points(scenario, provider)


def raise_with_running_thread(_path: str) -> None:
    threading.Thread(target=threading.Event().wait).start()
    raise LookupError("no such thing")


def test_failing_scenario_raises_with_its_traceback() -> None:
    provider = FakeProvider()

    with pytest.raises(
        RuntimeError, match=r"without a crash, the scenario raised:\n(?s:.*)ValueError: .*no such thing"
    ) as raised:
        crash_points(lambda path: int("no such thing"), provider)
    assert str(raised.value).count("File ") == 1  # library frames are omitted
    with pytest.raises(RuntimeError, match=r"without a crash, the scenario raised:\n(?s:.*)SystemExit: not today"):
        crash_points(lambda path: sys.exit("not today"), provider)
    with pytest.raises(RuntimeError, match="no such thing"):
        crash_points(raise_with_running_thread, provider)
    with pytest.raises(RuntimeError, match="terminated with status 0"):
        crash_points(lambda path: os._exit(0), provider)
    with pytest.raises(RuntimeError, match="terminated with status -9"):
        crash_points(lambda path: os.kill(os.getpid(), signal.SIGKILL), provider)
    with pytest.raises(RuntimeError, match="never opened its journal"):
        crash_points(lambda path: sys.exit(0), provider)


@pytest.mark.parametrize("child", [lambda: None, lambda: int("no such thing")], ids=["returns", "raises"])
def test_forked_child_that_leaves_the_scenario_raises(child: Callable[[], object]) -> None:

    def scenario(_path: str) -> None:
        pid = os.fork()
        if pid:
            os.waitpid(pid, 0)
        else:
            child()

    with pytest.raises(RuntimeError, match=r"forked by the scenario .* `os._exit`"):
        crash_points(scenario, FakeProvider())


def test_failure_after_a_crash_names_the_crash_point() -> None:
    provider = FakeProvider()

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            if j.unfinished():
                raise LookupError("unexpected intent")
            j.run_effect(KEY, lambda: provider.deliver(KEY))

    with pytest.raises(
        RuntimeError, match=r"after crash 1 \(request 'charge-7' in transit\), (?s:.*)unexpected intent"
    ):
        crash_points(scenario, provider)


def test_after_crash_reproduces_a_crash() -> None:
    provider = FakeProvider()
    one = partial(deliver_once, provider=provider)

    with after_crash(one, provider, number=1) as path:
        with journal.open(path) as j:
            assert [record.key for record in j.unfinished()] == [KEY]
        one(path)

        assert provider.deliveries() == {KEY: 2}
    with (
        pytest.raises(ValueError, match="between 1 and"),
        after_crash(one, provider, number=99),
    ):
        pass


def test_after_crash_raises_if_the_point_is_not_reached(tmp_path: Path) -> None:
    provider = FakeProvider()

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            j.run_effect("a", lambda: provider.deliver("a"))
            if not (tmp_path / "seen").exists():
                j.run_effect("b", lambda: provider.deliver("b"))
        (tmp_path / "seen").touch()

    with (
        pytest.raises(RuntimeError, match="finished before crash 3"),
        after_crash(scenario, provider, number=3),
    ):
        pass


def test_timeout_reports_the_stack_and_mentions_inherited_locks() -> None:
    lock, is_over = threading.Lock(), threading.Event()
    lock.acquire()
    thread = threading.Thread(target=is_over.wait)
    thread.start()

    try:
        with pytest.raises(
            RuntimeError, match=r"(?s)timed out after 1.5 s.*in <lambda>.*lock that another thread held"
        ):
            crash_points(lambda path: lock.acquire(), FakeProvider(), timeout=1.5)
    finally:
        is_over.set()
        thread.join()


def test_provider_behind_a_server_detects_a_wrong_lookup(only_crash: Callable[[int], None]) -> None:
    only_crash(2)
    provider = FakeProvider()

    def serve() -> None:
        while True:
            with listener.accept() as connection, contextlib.suppress(ConnectionError):
                method, key = connection.recv()
                if not method:
                    return
                connection.send(getattr(provider, method)(key))

    def call(method: str, key: str) -> Any:
        with Client(listener.address) as connection:
            connection.send((method, key))
            return connection.recv() if method else None

    def scenario(path: str) -> None:
        with journal.open(path) as j:
            j.effect(KEY, run=lambda: call("deliver", KEY), reconcile=lambda: call("find", "wrong"))

    with Listener(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as executor:
        executor.submit(serve)
        try:
            report = crash_points(scenario, provider)
        finally:
            call("", "")

    assert [(violation.key, bool(violation.reason)) for violation in report.overlooked] == [(KEY, True)]


def test_child_processes_are_killed_with_the_scenario() -> None:
    reading, writing = os.pipe()

    def scenario(write: Write) -> None:
        if os.fork() == 0:
            signal.pause()
        write("left")

    result = run_in_child(scenario, 60.0)
    os.close(writing)

    assert (result.status, result.output, result.timed_out) == (0, "left", False)
    assert os.read(reading, 1) == b""  # end of file: the grandchild has exited
    os.close(reading)


def test_check_lists_baseline_violations_first_and_truncates() -> None:
    duplicated = [Violation("a line", KEY, 2, 1, number) for number in range(1, 8)]
    unsettled = [Violation("", "mail", 0, 0, 0)]
    report = CrashReport(crash_count=7, duplicated=duplicated, unsettled=unsettled)

    with pytest.raises(AssertionError) as raised:
        report.check()

    kinds = [line.split(" ")[0] for line in str(raised.value).splitlines()]
    assert kinds == ["7", "unsettled:", "hint:", *["duplicated:"] * 6, "hint:", "hint:"]
    assert "duplicated: and 2 more" in str(raised.value)
