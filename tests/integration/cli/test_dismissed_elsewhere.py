"""The ways out that an operator is shown if a consumer needs an effect that was dismissed in another one."""

import contextlib
import html
import re
import shlex
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from starlette.testclient import TestClient

from journal import Committed, Intent, NotPerformed
from journal.ui import create_app
from tests.support.cli import printed_command, run
from tests.support.operators import BY
from tests.support.restores import Placed, Shop

STEPS = {"mail desk": ("pay", "mail"), "orders": ("pay", "order")}


class Service:
    """Two consumers share a payment, which has failed in "mail desk" and was dismissed there."""

    def __init__(self, shop: Shop, error: Exception) -> None:
        self.shop = shop
        self.error: Exception | None = error
        position = shop.j.append("ann", Placed(), op_id="order").position
        assert not self.recover("mail desk")
        shop.j.admin.park_event("mail desk", position, force=True, **BY)
        shop.j.admin.dismiss_event("mail desk", position, **BY)
        self.error = None
        assert not self.recover("orders")

    def send(self, step: str) -> None:
        if self.error is not None:
            raise self.error
        self.shop.send(step)

    def recover(self, name: str) -> bool:
        """Return whether the consumer has reached the end."""

        def intents(event: Committed) -> list[Intent]:
            return [
                Intent(event.effect_key(step), partial(self.send, step), idempotent=3600, shared=True)
                for step in STEPS[name]
            ]

        return self.shop.j.recover(name, intents=intents, start="beginning").stopped is None

    def run(self, *arguments: object, exit_code: int = 0) -> str:
        self.shop.close()  # This process can have a journal open only once.
        result = run(*arguments)
        assert result.exit_code == exit_code, result.output
        return result.output

    def finish(self) -> list[str]:
        assert [self.recover(name) for name in STEPS] == [True, True]
        return self.shop.sent


@pytest.fixture(params=[NotPerformed("down"), TimeoutError()], ids=["failed", "in doubt"])
def service(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Service]:
    with contextlib.ExitStack() as stack:
        yield Service(Shop(tmp_path, stack, []), request.param)


@pytest.mark.parametrize("command, sent", [("resolve", ["order"]), ("retry", ["pay", "mail", "order"]), ("park", [])])
def test_command_that_status_prints_lets_the_consumer_continue(service: Service, command: str, sent: list[str]) -> None:
    status = service.run("status", service.shop.location, exit_code=1)
    assert "Consumer 'mail desk' has attempted this effect" in status

    service.run(*printed_command(status, command))

    assert service.finish() == sent


def test_command_on_the_consumers_page_sends_the_effect_after_all(service: Service) -> None:
    with TestClient(create_app(service.shop.j, authorize=lambda _: "ann"), base_url="http://localhost") as site:
        page = html.unescape(site.get("/consumer", params={"name": "orders"}).text)
        (link,) = set(re.findall(r'href="(/effect\?.*?)" title', page))
        assert "Its event was dismissed" in site.get(link).text

    (command,) = re.findall("<bdi>journal (retry .*?)</bdi>", page)
    service.run(*shlex.split(command))

    assert service.finish() == ["pay", "mail", "order"]
