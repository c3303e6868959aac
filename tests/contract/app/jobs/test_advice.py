"""For each error that parks a job, following the error's advice lets the job complete.

Each test deploys a mistake, quotes the advice, and follows it. Where the error has several remedies, each is a case.
"""

import asyncio
import contextlib
import itertools
from collections.abc import Iterator
from typing import Any

import pytest

from journal import (
    Accepted,
    App,
    Cancelled,
    EffectFailedError,
    JobCancelledError,
    JobFailedError,
    JobParkedError,
    NotPerformed,
    Retry,
)
from journal.admin import Admin
from journal.testing import ManualClock, fast_forward
from tests.support.apps import Crash
from tests.support.service import add_handler, record_of

TWICE = Retry(attempts=2)
BY: dict[str, Any] = {"actor": "ann", "reason": "as advised"}


class Service:
    """Releases of an app whose handler `work` has the job "1". `sent` has what its effects did."""

    def __init__(self, path: Any) -> None:
        self.sent: list[Any] = []
        self.path, self.clock = path, ManualClock()
        self.app = App(path, clock=self.clock)

    def release(self) -> App:
        self.app.close()
        self.app = App(self.path, clock=self.clock)
        return self.app

    def mail(self, **options: Any) -> Any:
        @self.app.effect(**options)
        def mail(to: str, text: str = "") -> str:
            self.sent.append(to + text)
            return "message-1"

        return mail

    def run(self, work: Any, value: Any = 0) -> None:
        """Submit the job unless it exists, and run what is due."""
        self.job = work.job("1") if list(self.app.jobs()) else work.submit(value, id="1")
        fast_forward(self.app, self.clock)

    def advises(self, reason: str, advice: str) -> None:
        with pytest.raises(JobParkedError) as parked:
            self.job.result(0)
        assert parked.value.reason == reason
        assert advice in str(parked.value)

    def resolve(self, outcome: Any) -> None:
        record = record_of(self.app, self.job.info().key)
        Admin(self.app.journal).resolve(record.key, outcome, expected_position=record.position, **BY)

    def retry(self, **options: Any) -> None:
        self.job.retry(**options)

    def wake(self) -> None:
        self.job.deliver("go")
        fast_forward(self.app, self.clock)

    def completes(self, *sent: Any) -> None:
        fast_forward(self.app, self.clock)
        assert (self.job.info().status, self.job.info().error, self.sent) == ("completed", None, list(sent))


@pytest.fixture
def service(path: Any) -> Iterator[Service]:
    service = Service(path)
    yield service
    service.app.close()


# uncertain


@pytest.mark.parametrize("outcome,sent", [(Accepted(None), []), (NotPerformed(), ["ann"])])
def test_uncertain_effect(service: Service, outcome: Any, sent: list[str]) -> None:
    app, faults = service.app, [TimeoutError()]

    @app.effect
    def mail(to: str) -> None:
        if faults:
            raise faults.pop()
        service.sent.append(to)

    service.run(add_handler(app, "work", lambda _: mail("ann")))
    service.advises("uncertain", "check the provider's records, then resolve it")
    service.resolve(outcome)
    service.completes(*sent)


@pytest.mark.parametrize("remedy", ["resolve", "lookup"])
def test_result_of_an_effect_cannot_be_stored(service: Service, remedy: str) -> None:
    def release(*, has_lookup: bool) -> None:
        app = service.release()

        @app.effect
        def mail(to: str) -> Any:
            service.sent.append(to)
            return object()

        if has_lookup:
            mail.reconcile(lambda to: "message-1")
        service.run(add_handler(app, "work", lambda _: mail("ann")))

    release(has_lookup=False)
    service.advises("uncertain", "resolve it with a result")
    if remedy == "resolve":
        service.resolve(Accepted("message-1"))
    else:
        release(has_lookup=True)
        service.advises("uncertain", "or add a lookup that returns one and try again")
        service.retry()
    service.completes("ann")


# retries-exhausted


@pytest.mark.parametrize("broken", ["handler", "step", "effect", "lookup"])
def test_all_attempts_failed(service: Service, broken: str) -> None:
    app, outage = service.app, {broken}

    def use(part: str) -> None:
        if part in outage:
            raise ConnectionRefusedError

    @app.step(retry=TWICE)
    def address() -> str:
        use("step")
        return "ann"

    @app.effect(retry=TWICE, not_performed=ConnectionRefusedError)
    def mail(to: str) -> str:
        use("effect")
        service.sent.append(to)
        raise TimeoutError

    @mail.reconcile
    def find_mail(to: str) -> str:
        use("lookup")
        return "message-1"

    @app.handler(retry=TWICE)
    def work(_: int) -> None:
        use("handler")
        mail(address())

    service.run(work)
    service.advises("retries-exhausted", "fix the cause and retry the job")
    outage.clear()
    service.retry()
    service.completes("ann")


def test_job_kills_its_process(service: Service) -> None:
    is_broken = True

    @service.app.handler(retry=Retry(attempts=1))
    def work(_: int) -> None:
        if is_broken:
            raise Crash

    for _ in range(4):
        with contextlib.suppress(Crash):
            service.run(work)
    service.advises("retries-exhausted", "fix the cause and retry the job")
    is_broken = False
    service.retry()
    service.completes()


def test_failing_call_has_new_arguments_each_time(service: Service) -> None:
    tokens = itertools.count()

    def release(*, is_fixed: bool) -> None:
        app, faults = service.release(), [NotPerformed()] * (1 if is_fixed else 9)

        @app.effect(retry=TWICE)
        def mail(token: int) -> None:
            if faults:
                raise faults.pop()
            service.sent.append("mail")

        def new_token() -> int:
            return next(tokens)

        token = app.step(new_token) if is_fixed else new_token
        service.run(add_handler(app, "work", lambda _: mail(token())))

    release(is_fixed=False)
    service.advises("retries-exhausted", "make random values and times in a step")
    release(is_fixed=True)
    service.retry()
    service.completes("mail")


# error


@pytest.mark.parametrize("kind,remedy", [("effect", "catch"), ("effect", "resolve"), ("step", "catch")])
def test_call_failed_permanently(service: Service, kind: str, remedy: str) -> None:
    faults = [KeyError()]

    def release(*caught: type[Exception]) -> None:
        app = service.release()

        @getattr(app, kind)(permanent=KeyError)
        def mail() -> None:
            if faults:
                raise faults.pop()

        @app.handler
        def work(_: int) -> None:
            with contextlib.suppress(*caught):
                mail()

        service.run(work)

    release()
    if remedy == "catch":
        service.advises("error", "catch EffectFailedError in the handler")
        release(EffectFailedError)
        service.retry()
    else:
        service.advises("error", "resolve it as NotPerformed")
        service.resolve(NotPerformed())
    service.completes()


@pytest.mark.parametrize("error", [JobFailedError, JobCancelledError])
def test_child_did_not_complete(service: Service, error: type[Exception]) -> None:
    def release(*caught: type[Exception]) -> None:
        app = service.release()

        @app.handler(permanent=ValueError)
        def validate(_: int) -> None:
            raise ValueError

        @app.handler
        def work(_: int) -> None:
            child = validate.submit(0, id="child", delay=60)
            if error is JobCancelledError:
                child.cancel()
            with contextlib.suppress(*caught):
                child.result()

        service.run(work)

    release()
    service.advises("error", f"catch {error.__name__} in the handler")
    release(error)
    service.retry()
    service.completes()


def test_wait_timed_out(service: Service) -> None:
    app = service.app
    service.run(add_handler(app, "work", lambda _: app.wait_for("go", timeout=60)))
    service.advises("error", "pass default=")
    app = service.release()
    service.run(add_handler(app, "work", lambda _: app.wait_for("go", timeout=60, default=None)))
    service.retry()
    service.completes()


def test_result_of_an_effect_was_erased(service: Service) -> None:
    app, mail = service.app, service.mail(once_per=lambda to: to)
    mail("ann")
    Admin(app.journal).erase_effect(("mail", "ann"), **BY)
    service.run(add_handler(app, "work", lambda _: mail("ann")))
    service.advises("error", "call clear_effect() only if it should happen a second time")
    app.journal.clear_effect(("mail", "ann"), reason="as advised")
    service.retry()
    service.completes("ann", "ann")


def test_wait_has_a_new_name_each_time(service: Service) -> None:
    app, names = service.app, itertools.count()
    service.run(add_handler(app, "work", lambda _: app.sleep(f"nap {next(names)}", 60)))
    service.advises("error", "use a name without random values")
    app = service.release()
    service.run(add_handler(app, "work", lambda _: app.sleep("nap", 60)))
    service.retry()
    service.completes()


@pytest.mark.parametrize("kind", ["handler", "step"])
def test_result_cannot_be_stored(service: Service, kind: str) -> None:
    app, results = service.app, [object()]

    def result() -> Any:
        return results[-1]

    call = app.step(result) if kind == "step" else result
    service.run(add_handler(app, "work", lambda _: call()))
    service.advises("error", "use a JSON value")
    results.append("text")
    service.retry()
    service.completes()


def test_effect_is_called_inside_a_step(service: Service) -> None:
    def release(*, is_fixed: bool) -> None:
        app, mail = service.release(), service.mail()
        notify = app.step(name="notify")(lambda: None if is_fixed else mail("ann"))
        service.run(add_handler(app, "work", lambda _: [notify(), mail("ann")]))

    release(is_fixed=False)
    service.advises("error", "make both calls in the handler")
    release(is_fixed=True)
    service.retry()
    service.completes("ann")


@pytest.mark.parametrize("waits", [False, True])
def test_call_is_not_awaited(service: Service, waits: bool) -> None:
    def release(*, is_fixed: bool) -> None:
        app = service.release()

        @app.effect
        async def mail(to: str) -> None:
            service.sent.append(to)

        @app.handler
        async def work(_: int) -> None:
            call = mail("ann")
            if is_fixed:
                await call
            if waits:
                await app.sleep_async("nap", 60)

        service.run(work)

    release(is_fixed=False)
    service.advises("error", "add await")
    release(is_fixed=True)
    service.retry()
    service.completes("ann")


@pytest.mark.slow
def test_handler_keeps_catching_its_suspension(service: Service) -> None:
    def release(caught: type[BaseException]) -> None:
        app = service.release()

        @app.handler
        def work(_: int) -> None:
            for _ in range(10_002):
                with contextlib.suppress(caught):
                    return app.sleep("nap", 60)
            return None

        service.run(work)

    release(BaseException)
    service.advises("error", "catch only Exception")
    release(Exception)
    service.retry()
    service.completes()


@pytest.mark.slow
def test_asyncio_timeout_is_around_a_wait(service: Service) -> None:
    app = service.app

    @app.handler(name="work")
    async def with_asyncio(_: int) -> None:
        async with asyncio.timeout(60):
            await app.wait_for_async("go")

    service.run(with_asyncio)
    service.advises("error", "use the wait's own timeout=")
    app = service.release()

    @app.handler
    async def work(_: int) -> None:
        await app.wait_for_async("go", timeout=60, default=None)

    service.run(work)
    service.retry()
    service.completes()


@pytest.mark.slow
@pytest.mark.parametrize("end,remedy", [("wait", "sleep_async"), ("wait", "cancel"), ("return", "cancel")])
def test_task_is_in_asyncio_sleep(service: Service, end: str, remedy: str) -> None:
    def release(remedy: str | None) -> None:
        app = service.release()

        async def remind() -> None:
            await (app.sleep_async("remind", 600) if remedy == "sleep_async" else asyncio.sleep(600))

        @app.handler
        async def work(_: int) -> None:
            task = asyncio.create_task(remind())
            await asyncio.sleep(0)
            if remedy == "cancel":
                task.cancel()
                await asyncio.wait([task])
            if end == "wait":
                await app.sleep_async("nap", 60)

        service.run(work)

    release(None)
    service.advises("error", remedy)
    release(remedy)
    service.retry()
    service.completes()


# conflict


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_key_was_used_with_other_arguments(service: Service, kind: str) -> None:
    def release(once_per: Any) -> None:
        app = service.release()

        @getattr(app, kind)(once_per=once_per)
        def mail(to: str, text: str) -> None:
            service.sent.append(text)

        service.run(add_handler(app, "work", lambda _: [mail("ann", "hello"), mail("ann", "bye")]))

    release(lambda to: to)
    service.advises("conflict", "use another key")
    service.advises("conflict", "the job's earlier calls have to keep their keys")
    release(lambda to, text: to if text == "hello" else (to, text))
    service.retry()
    service.completes("hello", "bye")


def test_open_effect_has_another_guarantee(service: Service) -> None:
    faults = [TimeoutError()]

    def release(*, idempotent: Any) -> Any:
        @service.release().effect(idempotent=idempotent)
        def mail() -> None:
            if faults:
                raise faults.pop()

        return add_handler(service.app, "work", lambda _: mail())

    release(idempotent="forever").submit(0, id="1")
    service.app.recover()
    service.run(release(idempotent=False))
    service.advises("conflict", "call it with its earlier idempotent=")
    service.run(release(idempotent="forever"))
    service.retry()
    service.completes()


def test_once_per_returns_another_key(service: Service) -> None:
    def release(once_per: Any) -> None:
        app, mail = service.release(), service.mail(once_per=once_per)
        service.run(add_handler(app, "work", lambda _: [mail("ann"), app.wait_for("go")]))

    release(lambda to: to)
    release(lambda to: to.upper())
    service.wake()
    service.advises("conflict", "make once_per= or key= return the original key")
    release(lambda to: to)
    service.retry()
    service.completes("ann")


def test_job_waits_for_itself(service: Service) -> None:
    work: Any = add_handler(service.app, "work", lambda _: work.job("1").result())
    service.run(work)
    service.advises("conflict", "remove that wait")
    service.run(add_handler(service.release(), "work", lambda _: None))
    service.retry()
    service.completes()


def test_job_waits_for_a_later_job_of_its_group(service: Service) -> None:
    def release(*, waits: bool) -> None:
        @service.release().handler(ordered_by=lambda _: "one group")
        def work(depth: int) -> None:
            if not depth:
                child = work.submit(1, id="child")
                if waits:
                    child.result()

        service.run(work)

    release(waits=True)
    service.advises("conflict", "to resume this job, remove that wait")
    release(waits=False)
    service.retry()
    service.completes()


# invalid-operation


@pytest.mark.parametrize("option", ["labels", "priority", "ordered_by"])
def test_function_of_the_operation_raises(service: Service, option: Any) -> None:
    def release(function: Any) -> None:
        service.run(add_handler(service.release(), "work", lambda _: None, **{option: function}))

    release(lambda _: 1 / 0)
    service.advises("invalid-operation", "fix the cause and retry the job")
    release(lambda _: {} if option == "labels" else 0)
    service.retry()
    service.completes()


def test_operation_does_not_fit_its_type(service: Service) -> None:
    def release(annotation: Any) -> Any:
        def work(_: Any) -> None:
            pass

        work.__annotations__["_"] = annotation
        return service.release().handler(work)

    release(int).submit(0, id="1")
    service.run(release(str))
    service.advises("invalid-operation", "fix the cause and retry the job")
    service.run(release(int | str))
    service.retry()
    service.completes()


# code-changed


@pytest.mark.parametrize("change", [{"name": "send"}, {"once_per": lambda to: to}])
def test_effect_is_declared_differently(service: Service, change: Any) -> None:
    def release(**options: Any) -> None:
        app, mail = service.release(), service.mail(**options)
        service.run(add_handler(app, "work", lambda _: [mail("ann"), app.wait_for("go")]))

    release()
    release(**change)
    service.wake()
    service.advises("code-changed", "restore the original name (with name=) and once_per=")
    release()
    service.completes("ann")


@pytest.mark.parametrize("kind", ["effect", "step", "child", "message"])
def test_recorded_result_does_not_fit_its_type(service: Service, kind: str) -> None:
    def release(annotation: Any) -> None:
        app = service.release()

        def count(_: int) -> Any:
            return 7

        count.__annotations__["return"] = annotation
        decorators: dict[str, Any] = {"effect": app.effect, "child": app.handler}
        call = decorators.get(kind, app.step)(count)

        @app.handler
        def work(_: int) -> None:
            if kind == "message":
                work.job("1").deliver("count", 7)
                app.wait_for("count", returns=annotation)
            elif kind == "child":
                call.submit(0, id="child").result()
            else:
                call(0)
            app.wait_for("go")

        service.run(work)

    release(int)
    release(str)
    service.wake()
    service.advises("code-changed", "a union of the old and the new type")
    release(int | str)
    service.completes()


def test_result_from_an_operator_does_not_fit_its_type(service: Service) -> None:
    @service.app.effect
    def count() -> int:
        raise TimeoutError

    service.run(add_handler(service.app, "work", lambda _: count()))
    service.resolve(Accepted("seven"))
    fast_forward(service.app, service.clock)
    service.advises("code-changed", "resolve it again with a value of that type")
    service.resolve(Accepted(7))
    service.completes()


def test_sent_argument_does_not_fit_its_type(service: Service) -> None:
    def release(annotation: Any, amount: Any) -> Any:
        app = service.release()

        def pay(amount: Any) -> None:
            service.sent.append(amount)
            if annotation is int:
                raise TimeoutError

        pay.__annotations__["amount"] = annotation
        effect = app.effect(idempotent="forever", match=[])(pay)
        return add_handler(app, "work", lambda _: effect(amount))

    release(int, 7).submit(0, id="1")
    service.app.recover()
    service.run(release(str, "seven"))
    service.advises("code-changed", "make the annotation accept the old value too")
    service.run(release(int | str, "seven"))
    service.completes(7, 7)


def test_calls_differ_only_in_an_excluded_argument(service: Service) -> None:
    def release(**options: Any) -> None:
        app, mail = service.release(), service.mail(exclude=["to"], **options)
        service.run(add_handler(app, "work", lambda _: [mail("ann"), mail("bob")]))

    release()
    service.advises("code-changed", "declare it with match=[...]")
    release(match=["to"])
    service.completes("ann", "bob")


def test_wait_has_lost_the_source_that_answered_it(service: Service) -> None:
    def release(*sources: str) -> None:
        app = service.release()
        service.run(add_handler(app, "work", lambda _: [app.wait_any("answer", sources), app.wait_for("go")]))

    release("yes", "no")
    service.job.deliver("yes")
    release("yes", "no")
    release("no")
    service.wake()
    service.advises("code-changed", "restore the source")
    release("yes", "no")
    service.completes()


# diverged


@pytest.mark.parametrize(
    "remedy,advice,sent",
    [
        ("restore", "restore the code or data", ["ann"]),
        ("patch", "app.patched()", ["ann"]),
        ("accept", "accept_changes=True", ["ann", "bob"]),
    ],
)
def test_replay_takes_another_path(service: Service, remedy: str, advice: str, sent: list[str]) -> None:
    def release(code: str) -> None:
        app, mail, post = service.release(), service.mail(), service.mail(name="post")

        @app.handler
        def work(_: int) -> None:
            if code == "new" or (code == "patch" and app.patched("post")):
                post("bob")
            else:
                mail("ann")
            app.wait_for("go")

        service.run(work)

    release("old")
    release("new")
    service.wake()
    service.advises("diverged", advice)
    if remedy == "accept":
        service.retry(accept_changes=True)
    else:
        release(remedy)
    service.completes(*sent)


@pytest.mark.parametrize(
    "remedy,advice,sent",
    [
        ("restore", "restore the value", ["ann!"]),
        ("match", "declare it with match=['to']", ["ann!"]),
        (True, "accept_changes=True if it is the same call", ["ann!"]),
        ("as-new", "with 'as-new' to run it too", ["ann!", "ann?"]),
    ],
)
def test_replay_passes_another_argument(service: Service, remedy: Any, advice: str, sent: list[str]) -> None:
    def release(text: str, **options: Any) -> None:
        app, mail = service.release(), service.mail(**options)
        service.run(add_handler(app, "work", lambda _: [mail("ann", text), app.wait_for("go")]))

    release("!")
    release("?")
    service.wake()
    service.advises("diverged", advice)
    if remedy == "restore":
        release("!")
    elif remedy == "match":
        release("?", match=["to"])
    else:
        service.retry(accept_changes=remedy)
    service.completes(*sent)


def test_replay_of_a_partial_loop_has_another_order(service: Service) -> None:
    app, sent = service.release(), []
    users = ["ann", "bob", "eve"]

    @app.effect
    def invite(user: str) -> None:
        sent.append(user)

    @app.handler
    def work(_: int) -> None:
        for user in users:
            invite(user)
            if user == "bob":
                app.wait_for("go")

    job = work.submit(0, id="1")
    app.recover()
    users.reverse()  # A restart can do this to a set.
    job.deliver("go")
    app.recover()
    error = str(job.info().error)
    assert "sorted()" in error
    assert "'as-new' to run it too, which is right if the calls come in another order" in error
    assert "match=" not in error

    job.retry(accept_changes="as-new")
    app.recover()
    assert (job.info().status, sent) == ("completed", ["ann", "bob", "eve"])


@pytest.mark.parametrize("remedy", ["restore", "as-new"])
def test_new_call_was_mistaken_for_a_recorded_one(service: Service, remedy: str) -> None:
    def release(*providers: str) -> None:
        app, mail = service.release(), service.mail()
        service.run(add_handler(app, "work", lambda _: [*map(mail, providers), app.wait_for("go")]))

    release("ann")
    release("bob", "ann")
    service.wake()
    service.retry(accept_changes=True)
    fast_forward(service.app, service.clock)
    service.advises("diverged", "restore the code, or retry with accept_changes='as-new' to undo")
    if remedy == "restore":
        release("ann")
        service.completes("ann")
    else:
        service.retry(accept_changes="as-new")
        service.completes("ann", "bob")


@pytest.mark.parametrize("remedy", ["restore", "accept"])
@pytest.mark.parametrize("action", ["submit", "deliver"])
def test_replay_sends_another_value_to_a_job(service: Service, action: str, remedy: str) -> None:
    def release(value: int) -> None:
        app = service.release()
        other = add_handler(app, "other", lambda _: app.wait_for("never"))

        @app.handler
        def work(_: int) -> None:
            job = other.submit(value if action == "submit" else 0, id="other")
            job.deliver("news", value)
            app.wait_for("go")

        service.run(work)

    release(1)
    release(2)
    service.wake()
    if remedy == "restore":
        service.advises("diverged", "restore the value")
        release(1)
    else:
        service.advises("diverged", "accept_changes=True")
        service.retry(accept_changes=True)
    service.completes()


@pytest.mark.parametrize("remedy", ["deploy", "accept"])
def test_older_code_goes_around_a_new_wait(service: Service, remedy: str) -> None:
    def release(*, is_new: bool) -> None:
        app = service.release()

        @app.handler
        def work(_: int) -> None:
            if is_new and app.patched("approval"):
                app.wait_for("go")
            app.sleep("nap", 60)

        service.run(work)

    release(is_new=True)
    release(is_new=False)
    service.wake()
    if remedy == "deploy":
        service.advises("diverged", "deploy that version again")
        release(is_new=True)
    else:
        service.advises("diverged", "accept_changes=True")
        service.retry(accept_changes=True)
    service.completes()


def test_replay_misses_the_call_that_was_cancelled(service: Service) -> None:
    def release(wait: str) -> None:
        app, mail = service.release(), service.mail()

        @app.handler(cleanup=[mail])
        def work(_: int) -> None:
            try:
                app.wait_for(wait)
            except Cancelled:
                mail("ann")
                app.wait_for("go")
                mail("bob")

        service.run(work)

    release("approval")
    service.job.cancel()
    release("approval")
    release("consent")
    service.wake()
    service.advises("diverged", "accept_changes=True")
    service.retry(accept_changes=True)
    fast_forward(service.app, service.clock)
    assert (service.job.info().status, service.sent) == ("cancelled", ["ann", "bob"])


@pytest.mark.slow
def test_branches_that_have_swapped_equal_calls(service: Service) -> None:
    app, numbers = service.app, itertools.count(1)
    by_speed = ["ann", "bob"]

    @app.step
    async def new_id() -> int:
        return next(numbers)

    @app.effect
    async def mail(to: str, code: int) -> None:
        service.sent.append((to, code))

    async def invite(to: str) -> None:
        await mail(to, await new_id())

    @app.handler
    async def work(_: int) -> None:
        await asyncio.gather(*map(invite, by_speed))
        await app.wait_for_async("go")

    service.run(work)
    sent = list(service.sent)
    by_speed.reverse()
    service.wake()
    service.advises("diverged", "retry without accept_changes")

    by_speed.reverse()
    service.retry()
    service.run(work)

    assert service.job.info().status == "completed"
    assert service.sent == sent
