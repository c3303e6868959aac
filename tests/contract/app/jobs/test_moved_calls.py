"""`match=` allows other arguments only for a call in the same place."""

import asyncio
import contextlib
import contextvars
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from journal import Cancelled, EffectUncertainError, RetryAfter
from tests.support.service import COMPLETED, DIVERGED, Site, status

DAY = 86_400


@pytest.fixture(params=[False, True], ids=["def", "async def"])
def is_async(request: pytest.FixtureRequest) -> bool:
    return bool(request.param)


def onboard(site: Site, is_async: bool, before: list[str], after: list[str]) -> Any:
    """Deploy a handler that sends mails before and after a pause, and return its one job."""
    app = site.deploy()

    def send(to: str, text: str) -> None:
        site.done.append(text)

    async def send_async(to: str, text: str) -> None:
        send(to, text)

    def handle() -> None:
        for text in before:
            mail("ann", text)
        app.sleep("pause", 3600)
        for text in after:
            mail("ann", text)

    async def handle_async() -> None:
        for text in before:
            await mail("ann", text)
        await app.sleep_async("pause", 3600)
        for text in after:
            await mail("ann", text)

    mail: Any = app.effect(name="mail", match=["to"])(send_async if is_async else send)
    handler: Any = app.handler(name="onboard")(handle_async if is_async else handle)
    return handler.submit(id="a")


def test_inserted_call_parks_the_job_instead_of_repeating_another(site: Site, is_async: bool) -> None:
    onboard(site, is_async, ["welcome"], [])
    site.recover()

    job = onboard(site, is_async, ["terms", "welcome"], [])
    assert len(list(site.app.check())) == 1
    site.run()
    assert (status(job), site.done) == (DIVERGED, ["welcome"])

    job.retry(accept_changes=True)
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["welcome", "welcome"])


def test_removed_call_parks_the_job_instead_of_skipping_another(site: Site, is_async: bool) -> None:
    onboard(site, is_async, ["welcome"], ["bye"])
    site.recover()

    job = onboard(site, is_async, [], ["bye"])
    site.run()
    assert status(job) == DIVERGED

    job.retry(accept_changes=True)
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["welcome"])


@pytest.mark.parametrize(
    "before, after, sent",
    [("xy", "a", "aba"), ("baa", "", "aba")],
    ids=["a varying argument recurs", "swapped"],
)
def test_other_arguments_do_not_park_the_job(site: Site, is_async: bool, before: str, after: str, sent: str) -> None:
    onboard(site, is_async, ["a", "b"], [])
    site.recover()

    job = onboard(site, is_async, list(before), list(after))
    site.run()

    assert (status(job), site.done) == (COMPLETED, list(sent))


def run_script(site: Site, is_async: bool, script: str) -> Any:
    """Deploy a handler with one statement for each word, run it two days later, and return its one job.

    "pause" sleeps for a day, "nap" is a sleep that is over at once, "step" is a step, and "refused" is a mail that the
    provider refuses. Any other word is the text of a mail. A word that ends with "&" runs in another thread or task.
    """
    app = site.deploy()

    def send(to: str, text: str) -> None:
        if text == "refused":
            raise RetryAfter(DAY)
        site.done.append(text)

    async def send_async(to: str, text: str) -> None:
        send(to, text)

    def look_up() -> None: ...

    async def look_up_async() -> None: ...

    def call(word: str) -> Any:
        if word in ("pause", "nap"):
            return sleep(word, DAY if word == "pause" else 0)
        return step() if word == "step" else mail("ann", word)

    def handle() -> None:
        for word in script.split():
            if word.endswith("&"):
                with ThreadPoolExecutor() as pool:
                    pool.submit(contextvars.copy_context().run, call, word[:-1]).result()
            else:
                call(word)

    async def branch(word: str) -> None:
        await call(word)

    async def handle_async() -> None:
        for word in script.split():
            if word.endswith("&"):
                await asyncio.create_task(branch(word[:-1]))
            else:
                await call(word)

    sleep: Any = app.sleep_async if is_async else app.sleep
    step: Any = app.step(name="look_up")(look_up_async if is_async else look_up)
    mail: Any = app.effect(name="mail", match=["to"])(send_async if is_async else send)
    handler: Any = app.handler(name="onboard")(handle_async if is_async else handle)
    job = handler.submit(id="a")
    site.recover(after=2 * DAY)
    return job


@pytest.mark.parametrize(
    "first, replay, sent",
    [
        pytest.param("a nap b pause", "b nap a pause", "ab", id="reworded after a wait"),
        pytest.param("a pause", "pause a", "a", id="moved behind a wait with equal arguments"),
        pytest.param("a step pause", "step b pause", "a", id="moved behind a step"),
        pytest.param("a& nap b pause", "nap b a& pause", "ab", id="the handler overtakes a branch"),
        pytest.param("a pause", "pause b&", "a", id="moved into a branch"),
        pytest.param("a pause", "b a& pause", "aa", id="a late branch has an earlier argument"),
        pytest.param("a nap& pause", "nap& b pause", "a", id="the wait of a branch comes earlier"),
        pytest.param("a nap& pause", "nap b pause", "a", id="the handler gets the wait of a branch"),
        pytest.param("a nap pause", "nap& b nap pause", "a", id="a branch gets the wait of the handler"),
        pytest.param(
            "a pause&", "b a pause&", "aa", id="only the call of a branch is unreached", marks=pytest.mark.slow
        ),
    ],
)
def test_call_that_may_be_in_its_place_does_not_park_the_job(
    site: Site, is_async: bool, first: str, replay: str, sent: str
) -> None:
    run_script(site, is_async, first)

    job = run_script(site, is_async, replay)

    assert (status(job), site.done) == (COMPLETED, list(sent))


def test_call_that_has_not_happened_can_move_behind_a_wait(site: Site, is_async: bool) -> None:
    run_script(site, is_async, "refused")
    run_script(site, is_async, "pause a")

    job = run_script(site, is_async, "pause a")

    assert (status(job), site.done) == (COMPLETED, ["a"])


@pytest.mark.parametrize("replay", ["step& terms welcome pause", "step& pause bye"])
def test_moved_call_parks_a_job_whose_branches_call_other_functions(site: Site, is_async: bool, replay: str) -> None:
    run_script(site, is_async, "step& welcome pause")

    job = run_script(site, is_async, replay)

    assert (status(job), site.done) == (DIVERGED, ["welcome"])


def test_call_without_match_can_gain_a_parameter_and_move_behind_a_wait(site: Site) -> None:
    onboard(site, False, ["welcome"], [])
    site.recover()
    app = site.deploy()

    @app.effect
    def mail(to: str, text: str, language: str) -> None:
        site.done.append(text)

    @app.handler(name="onboard")
    def handle() -> None:
        app.sleep("pause", 3600)
        mail("ann", "welcome", "en")

    site.run()
    assert (status(handle.job("a")), site.done) == (COMPLETED, ["welcome"])


def test_uncertain_call_can_be_repeated_after_a_wait_with_another_argument(site: Site) -> None:
    app = site.app

    @app.effect(match=["to"], on_uncertain="raise")
    def mail(to: str, text: str) -> None:
        site.done.append(text)
        raise TimeoutError

    @app.handler
    def remind() -> None:
        for text in ("first try", "second try"):
            with contextlib.suppress(EffectUncertainError):
                mail("ann", text)
            app.sleep("pause", 3600)

    job = remind.submit(id="a")
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["first try"])


def test_cancelled_job_does_not_undo_an_inserted_call_that_never_ran(site: Site) -> None:
    def deploy(items: list[str]) -> Any:
        app = site.deploy()

        @app.effect(match=["order"])
        def pay(order: int, item: str) -> None:
            site.done.append(f"pay {item}")

        @app.effect
        def refund(item: str) -> None:
            site.done.append(f"refund {item}")

        @app.handler(cleanup=[refund])
        def checkout() -> None:
            paid = []
            try:
                for item in items:
                    pay(7, item)
                    paid.append(item)
                app.wait_for("approval")
            except Cancelled:
                for item in paid:
                    refund(item)
                raise

        return checkout.submit(id="a")

    deploy(["goods"])
    site.recover()

    job = deploy(["fee", "goods"])
    job.cancel()
    site.run()
    assert (status(job), site.done) == (DIVERGED, ["pay goods"])

    job = deploy(["goods"])
    site.run()
    assert (job.info().status, site.done) == ("cancelled", ["pay goods", "refund goods"])
