"""Storage errors and other owners, injected at the store interface."""

import os
from typing import Any

import pytest

from journal import App, NotPerformed, Retry
from journal._core.operator import resolution
from journal._store import OwnerStatus, Row
from journal.admin import Admin
from journal.errors import CorruptRecordError, JobNotFoundError, JournalBusyError
from tests.support.apps import DAY, Deploy, Service, by_order, status
from tests.support.stubs import Boom, Stub, unused
from tests.support.threads import TIMEOUT_SECONDS, wait_until


def fail_commits(patch: pytest.MonkeyPatch, service: Service, count: int) -> None:
    store = service.app.journal._store
    patch.setattr(store, "commit", Stub(*[JournalBusyError("journal", 1)] * count, store.commit))


def report_owners(monkeypatch: pytest.MonkeyPatch, store: Any, owner_status: Any) -> None:
    monkeypatch.setattr(store, "owner_status", owner_status)
    monkeypatch.setattr(store, "owner_statuses", lambda wanted: {owner: owner_status(owner) for owner in wanted})


def leave_running(deploy: Deploy, monkeypatch: pytest.MonkeyPatch) -> Service:
    """Leave a claim and an intent as a killed process would, and return a new service."""
    service = deploy()
    service.job(service.effect(lambda _: fail_commits(monkeypatch, service, 99)))
    with pytest.raises(JournalBusyError):
        service.recover()
    return deploy()


@pytest.mark.parametrize("moment", ["handler", "intent", "outcome"])
def test_storage_error_counts_against_nothing(service: Service, monkeypatch: pytest.MonkeyPatch, moment: str) -> None:
    send = Stub(lambda _: fail_commits(monkeypatch, service, moment == "outcome"))
    charge = service.effect(send, Stub("ch_1"), retry=Retry(attempts=1))

    def first_execution(order: Any) -> Any:
        fail_commits(monkeypatch, service, moment != "outcome")
        if moment == "handler":
            service.app.journal.append("other", 1, op_id="a")
        return charge(order)

    job = service.job(Stub(first_execution, charge))
    service.recover()
    assert (status(job), job.info().failures) == (("waiting", "storage-error"), 0)
    assert (service.recover(DAY).completed, send.count) == (1, 1)


def test_worker_repeats_the_commit_that_ends_an_execution(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail_three_commits(_: object) -> str:
        fail_commits(monkeypatch, service, 3)
        return "ch_1"

    job = service.job(service.effect(fail_three_commits, Stub("ch_1")))
    with service.app.worker():
        wait_until(lambda: status(job) == ("waiting", "storage-error"))
        service.clock.advance(DAY)
        assert job.result(TIMEOUT_SECONDS) == "ch_1"


def test_job_of_a_dead_owner_is_due_at_once(deploy: Deploy, monkeypatch: pytest.MonkeyPatch) -> None:
    service = leave_running(deploy, monkeypatch)
    service.recover()
    job = service.job(service.effect(unused(), Stub("ch_1")))
    assert status(job) == ("running", None)
    service.recover()
    assert job.result(0) == "ch_1"


def test_dead_owner_loses_all_of_its_claims(deploy: Deploy, monkeypatch: pytest.MonkeyPatch) -> None:
    service = deploy()
    handler = service.calling(lambda _: fail_commits(monkeypatch, service, 99))
    for name in "ab":
        handler.submit(1, id=name)
    with pytest.raises(JournalBusyError):
        service.recover()
    service = deploy()
    service.calling(service.nap)
    assert service.recover().waiting == 2


def test_job_of_a_silent_owner_is_taken_over_without_repeating_its_effect(
    deploy: Deploy, monkeypatch: pytest.MonkeyPatch
) -> None:
    service = leave_running(deploy, monkeypatch)
    job = service.job(service.effect(send := unused(), lookup := Stub(NotPerformed())))
    for is_silent, end in [(False, ("running", None)), (True, ("parked", "retries-exhausted"))]:
        report_owners(monkeypatch, service.app.journal._store, Stub(OwnerStatus(1, is_silent)))
        service.recover(*[DAY] * 4)
        assert status(job) == end
    assert (send.count, lookup.count) == (0, 3)


def test_silent_owner_that_returns_keeps_its_effect(deploy: Deploy, monkeypatch: pytest.MonkeyPatch) -> None:
    service = leave_running(deploy, monkeypatch)
    job = service.job(service.effect(unused()))
    silent = OwnerStatus(1, is_silent=True)
    report_owners(monkeypatch, service.app.journal._store, Stub(silent, silent, OwnerStatus(1)))
    service.recover()
    assert status(job) == ("waiting", "in-flight")


def test_success_after_an_operator_declared_it_not_performed_parks_the_job(
    service: Service, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(resolution, "running_owner", lambda *_: ())  # as for a silent owner after its `run_timeout`
    job = service.job(service.effect(send := Stub(lambda _: service.resolve(service.charge_key, NotPerformed()))))
    service.recover(0, DAY)
    assert (status(job), send.count) == (("parked", "uncertain"), 1)


def test_listing_reports_a_corrupt_row(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(app.journal._store, "scan", Stub([Row(b"key", 1, problem="bad checksum")]))
    with pytest.raises(CorruptRecordError):
        list(app.jobs())


def test_live_workers_are_listed(app: App) -> None:
    app.handler(by_order)
    admin = Admin(app.journal)
    with app.worker():
        assert [(worker.pid, worker.handlers) for worker in admin.status().workers] == [(os.getpid(), ("by_order",))]
    assert admin.status().workers == []


def test_handler_that_was_never_saved_has_no_jobs(deploy: Deploy) -> None:
    deploy().app.journal.append("fulfil", 1, op_id="a")
    with pytest.raises(JobNotFoundError):
        deploy(readonly=True).calling().job("a").info()


def test_reads_do_not_grow_with_sleeping_and_parked_jobs(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    charge = service.effect(Stub(Boom()), permanent=Boom)
    handler = service.calling(lambda order: charge(order) if order % 2 else service.nap(order))
    for number in range(40):
        handler.submit(number, id=str(number))
    service.recover()
    scan = service.app.journal._store.scan
    monkeypatch.setattr(service.app.journal._store, "scan", spy := Stub(scan))
    service.recover()
    assert len({row.key for arguments in spy.calls for row in scan(*arguments)}) in (2, 3)
