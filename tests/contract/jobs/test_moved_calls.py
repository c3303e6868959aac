"""`match=` allows other arguments only for a call in the same place."""

from typing import Any

import pytest

from tests.support.service import COMPLETED, DIVERGED, Site, status

pytestmark = pytest.mark.parametrize("is_async", [False, True])


def onboard(site: Site, is_async: bool, before: list[str], after: list[str], **options: Any) -> Any:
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
    handler: Any = app.handler(name="onboard", **options)(handle_async if is_async else handle)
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
    "before, after, on_diverged, sent",
    [("xy", "a", "park", "aba"), ("baa", "", "park", "aba"), ("", "x", "continue", "ab")],
    ids=["a varying argument recurs", "swapped", "continue"],
)
def test_other_arguments_do_not_park_the_job(
    site: Site, is_async: bool, before: str, after: str, on_diverged: str, sent: str
) -> None:
    onboard(site, is_async, ["a", "b"], [])
    site.recover()

    job = onboard(site, is_async, list(before), list(after), on_diverged=on_diverged)
    site.run()

    assert (status(job), site.done) == (COMPLETED, list(sent))
