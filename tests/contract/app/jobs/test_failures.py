"""Failed attempts, exhausted retries and misuse."""

import contextlib
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, cast

import pytest

from journal import App, EffectFailedError, EffectUnresolvedError, NotPerformed, Retry, RetryAfter
from journal.values import JobInfo
from tests.support.service import COMPLETED, Site, add_handler, status
from tests.support.stubs import Boom, Stub

ONCE = Retry(attempts=1)
TWICE = Retry(attempts=2)


def fail(_: Any = None) -> None:
    password = "sword" + "fish"
    try:
        {}["row"]  # type: ignore[index]  # the bug
    except KeyError as error:
        raise Boom(f"no row for Ada, {len(password)}") from error


@pytest.mark.parametrize("kind", ["handler", "effect", "step", "lookup"])
def test_failed_attempt_stores_and_logs_its_traceback(site: Site, kind: str) -> None:
    app = site.deploy(redact=lambda text: text.replace("Ada", "a user"))
    errors: list[tuple[BaseException, JobInfo | None]] = []
    app.on_error(lambda error, job: errors.append((error, job)))
    call: Any = fail
    if kind in ("effect", "step"):
        call = getattr(app, kind)(retry=ONCE)(fail)
    elif kind == "lookup":
        call = app.effect(name="charge", retry=ONCE)(lambda: 1 / 0)
        call.reconcile(lambda: fail())
    add_handler(app, "fulfil", lambda _: call(), retry=ONCE).submit(1, id="a")
    site.run()

    logged = site.logger.only(f"{kind}_raised").values["traceback"]
    assert logged in [entry.fields.get("traceback") for entry in site.admin.job("fulfil", "a").timeline]
    for text in (f'File "{__file__}"', "in fail", "KeyError: 'row'", "direct cause", "no row for a user"):
        assert text in logged
    assert "swordfish" not in logged
    error, job = errors[-1]
    assert (type(error), job and job.id) == (Boom, "a")


@pytest.mark.parametrize("kind", ["handler", "effect", "step"])
@pytest.mark.parametrize("permanent, is_logged", [(Boom, False), (PermissionError, True)])
def test_traceback_of_a_permanent_failure_is_stored_but_not_logged(
    site: Site, app: App, kind: str, permanent: type[Exception], is_logged: bool
) -> None:
    errors: list[BaseException] = []
    app.on_error(lambda error, _: errors.append(error))
    call = fail if kind == "handler" else getattr(app, kind)(retry=ONCE, permanent=permanent)(fail)
    add_handler(app, "fulfil", lambda _: call(), retry=ONCE, permanent=permanent).submit(1, id="a")
    site.run()

    logged = site.logger.only(f"{kind}_raised").values
    assert (logged["error"], "traceback" in logged) == ("Boom: no row for Ada, 9", is_logged)
    assert any("in fail" in str(entry.fields.get("traceback")) for entry in site.admin.job("fulfil", "a").timeline)
    assert isinstance(errors[0], Boom)


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_permanent_failure_outside_a_job_logs_no_traceback(site: Site, app: App, kind: str) -> None:
    charge = getattr(app, kind)(name="charge", permanent=Boom, once_per=lambda order: order)(lambda order: fail())

    with pytest.raises(EffectFailedError):
        charge("a")

    assert "traceback" not in site.logger.only(f"{kind}_raised").values


def test_traceback_is_bounded(site: Site, app: App) -> None:
    def recurse(depth: int) -> None:
        recurse(depth - 1) if depth else fail()

    app.handler(name="fulfil", retry=ONCE)(recurse).submit(500, id="a")
    site.run()
    logged = site.logger.only("handler_raised").values["traceback"]
    assert len(logged) < 10_000
    assert logged.endswith("Boom: no row for Ada, 9")


def test_error_hook_sees_direct_calls_and_cannot_change_the_outcome(site: Site, app: App) -> None:
    hook = Stub(ValueError("the tracker is down"))
    app.on_error(lambda error, job: hook(error, job))
    charge = app.effect(name="charge", once_per=lambda order: order)(lambda order: fail())

    with pytest.raises(EffectUnresolvedError):
        charge(1)
    assert [(type(error), job) for error, job in hook.calls] == [(Boom, None)]
    assert "the tracker is down" in site.logger.only("error_hook_failed").values["error"]


def test_permanent_failure_of_a_step_is_raised_in_every_replay(site: Site, app: App) -> None:
    ask = Stub(Boom())
    answer = app.step(name="answer", permanent=Boom)(lambda: ask())
    apologize = site.effect("apologize")

    @app.handler
    def reply(question: int) -> str:
        with pytest.raises(EffectFailedError) as caught:
            answer()
        apologize()
        app.sleep("later", 60)
        return cast("str", caught.value.error_type)

    job = reply.submit(1, id="a")
    site.run()
    assert (job.result(0), ask.count, site.done) == ("Boom", 1, ["apologize"])


def test_retry_runs_a_failed_step_again_unless_the_handler_went_on(site: Site, app: App) -> None:
    ask = Stub(Boom(), "yes")
    answer = app.step(name="answer", permanent=Boom)(lambda: ask())
    job = add_handler(app, "reply", lambda _: answer()).submit(1, id="a")
    site.run()
    assert status(job) == ("parked", "error")

    job.retry()
    site.run()
    assert job.result(0) == "yes"


def test_direct_step_raises_its_permanent_failure(app: App) -> None:
    answer = app.step(name="answer", once_per=lambda question: question, permanent=Boom)(lambda question: fail())
    with pytest.raises(EffectFailedError):
        answer(1)


def test_step_whose_result_cannot_be_stored_runs_once(site: Site, app: App) -> None:
    paid = Stub(object())
    ask = app.step(name="ask")(lambda: paid())
    job = add_handler(app, "work", lambda _: ask()).submit(1, id="a")
    site.run()

    assert (status(job), paid.count) == (("parked", "error"), 1)


def test_lookup_completes_an_idempotent_effect_that_has_run_out_of_attempts(site: Site, app: App) -> None:
    send = Stub(OSError("500"))
    charge = app.effect(name="charge", idempotent=23 * 3600, retry=TWICE)(lambda: send())
    charge.reconcile(lambda: "ch_1")
    job = add_handler(app, "work", lambda _: charge()).submit(1, id="a")
    site.run()

    assert (job.result(0), send.count) == ("ch_1", 2)


@pytest.mark.parametrize("answer", [None, NotPerformed(), Boom()])
def test_idempotent_effect_that_its_lookup_does_not_find_stays_retryable(site: Site, app: App, answer: Any) -> None:
    send, find = Stub(OSError("500"), OSError("500"), "ch_1"), Stub(answer)
    charge = app.effect(name="charge", idempotent="forever", retry=TWICE)(lambda: send())
    charge.reconcile(lambda: find())
    job = add_handler(app, "work", lambda _: charge()).submit(1, id="a")
    site.run()
    assert (status(job), find.count) == (("parked", "retries-exhausted"), 1)

    job.retry()
    site.run()
    assert job.result(0) == "ch_1"


def with_fallback(site: Site, call: Any) -> Any:
    fall_back = site.effect("fall back")

    @site.app.handler
    def work(order: int) -> None:
        try:
            call()
        except EffectFailedError:
            fall_back()
        site.app.sleep("later", 60)

    job = work.submit(1, id="a")
    site.run()
    return job


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_exhausted_call_that_did_not_happen_can_raise(site: Site, app: App, kind: str) -> None:
    send = Stub(NotPerformed())
    job = with_fallback(site, getattr(app, kind)(name="send", retry=TWICE, on_exhausted="raise")(lambda: send()))

    assert (status(job), send.count, site.done) == (COMPLETED, 2, ["fall back"])


@pytest.mark.parametrize(
    "idempotent,answer,end,done",
    [
        ("forever", ..., ("parked", "uncertain"), []),
        ("forever", None, ("parked", "uncertain"), []),
        ("forever", Boom(), ("parked", "uncertain"), []),
        ("forever", "ch_1", COMPLETED, []),
        ("forever", NotPerformed(), COMPLETED, ["fall back"]),
        (False, Boom(), ("parked", "uncertain"), []),
        (False, NotPerformed(), COMPLETED, ["fall back"]),
    ],
)
def test_exhausted_effect_raises_only_if_it_certainly_did_not_happen(
    site: Site, idempotent: Any, answer: Any, end: Any, done: list[str]
) -> None:
    send, find = Stub(TimeoutError()), Stub(answer)
    charge = site.app.effect(name="charge", idempotent=idempotent, retry=TWICE, on_exhausted="raise")(lambda: send())
    if answer is not ...:
        charge.reconcile(lambda: find())
    job = with_fallback(site, charge)

    assert (status(job), site.done) == (end, done)
    assert send.count <= 2


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_misuse_inside_a_call_parks_at_once(site: Site, app: App, kind: str) -> None:
    body = Stub(lambda: app.sleep("nap", 1))
    options = {"idempotent": "forever"} if kind == "effect" else {}
    call = getattr(app, kind)(name="call", **options)(lambda: body())
    job = add_handler(app, "work", lambda _: call()).submit(1, id="a")
    site.run()

    assert (status(job), body.count) == (("parked", "error"), 1)


def test_handler_result_that_cannot_be_stored_parks_at_once(site: Site, app: App) -> None:
    job = add_handler(app, "work", lambda _: object()).submit(1, id="a")
    site.recover()
    assert status(job) == ("parked", "error")


@pytest.mark.parametrize(
    "decorator,options,error,text",
    [
        ("effect", {"on_exhausted": "ignore"}, ValueError, "'ignore'"),
        ("step", {"run_timeout": 0}, ValueError, "run_timeout"),
        ("step", {"permanent": "ValueError"}, TypeError, "permanent"),
        ("effect", {"limit": "provider"}, TypeError, r"app.limit\(\)"),
        ("handler", {"priority": 5}, TypeError, "priority"),
        ("handler", {"labels": {"a": "b"}}, TypeError, "labels"),
        ("handler", {"debounce": 5}, ValueError, "requires ordered_by"),
        ("handler", {"debounce": (5, 1), "ordered_by": str}, ValueError, "maximum"),
        ("handler", {"debounce": (1, 2, 3), "ordered_by": str}, TypeError, "pair"),
    ],
)
def test_bad_option_raises_at_decoration(decorator: str, options: Any, error: type[Exception], text: str) -> None:
    with contextlib.closing(App(":memory:")) as app, pytest.raises(error, match=text):
        getattr(app, decorator)(name="work", **options)(lambda order: None)


@pytest.mark.parametrize("kind", ["effect", "step"])
@pytest.mark.parametrize("error", [NotPerformed(), RetryAfter(5), ConnectionRefusedError(), KeyError()], ids=repr)
def test_exception_from_a_call_in_an_effects_thread_proves_nothing(
    site: Site, app: App, kind: str, error: Exception
) -> None:
    refuse = Stub(error)
    declare: Any = partial(app.effect, idempotent="forever") if kind == "effect" else app.step
    notify = declare(name="notify", once_per=lambda: 1)(lambda: refuse())

    @app.effect(not_performed=ConnectionRefusedError, permanent=KeyError)
    def charge() -> None:
        site.done.append("charge")
        with ThreadPoolExecutor() as pool:  # Its threads do not inherit the context.
            pool.submit(notify).result()

    job = add_handler(app, "fulfil", lambda _: charge()).submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (("parked", "uncertain"), ["charge"])


def test_exception_from_a_step_in_a_lookup_is_a_failed_lookup(site: Site, app: App) -> None:
    send, refuse = Stub(TimeoutError()), Stub(NotPerformed())
    charge = app.effect(name="charge", retry=TWICE)(lambda: send())
    charge.reconcile(lambda: app.journal.step("log in", lambda: refuse()))
    job = add_handler(app, "fulfil", lambda _: charge()).submit(1, id="a")
    site.run()
    assert (status(job), send.count) == (("parked", "retries-exhausted"), 1)


def test_exception_object_that_is_raised_again_still_proves_that_nothing_happened(app: App) -> None:
    refusal = NotPerformed()
    send = Stub(refusal, refusal, "sent")
    charge = app.effect(name="charge", once_per=lambda: 1)(lambda: send())
    for _ in range(2):
        with pytest.raises(NotPerformed):
            charge()
    assert charge() == "sent"
