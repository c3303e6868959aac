"""The log lines of a job's effects name the job and its family."""

import contextlib
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from journal import Committed, Retry
from journal._codec.log_lines import find_line
from journal.testing import fast_forward
from tests.support.postgres import connect
from tests.support.restores import Placed, Shop


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with contextlib.ExitStack() as stack:
        yield Shop(tmp_path, stack, [])


def effect_lines(shop: Shop) -> list[dict[str, Any]]:
    fast_forward(shop.app, shop.clock)
    texts = shop.logs[0].read_text().splitlines()
    return [find_line(text, ()) for text in texts if text.startswith(("effect_", "lookup_"))]


def test_descendants_and_reactions_to_one_stream_share_a_family(shop: Shop) -> None:
    app = shop.app
    mail = app.effect(name="mail", once_per=lambda what: what)(shop.send)

    @app.handler
    def child(name: str) -> None:
        mail(name)

    @app.step
    def submit_in_step(name: str) -> None:
        child.submit(name, id=name)

    @app.handler
    def order(name: str) -> None:
        mail(name)
        child.submit(f"{name} child", id=f"{name} child")
        submit_in_step(f"{name} step")

    @app.reaction(Placed)
    def confirm(event: Committed[Placed]) -> None:
        mail(f"{event.op_id} confirm")

    @app.reaction(Placed)
    def fulfil(event: Committed[Placed]) -> None:
        child.submit(f"{event.op_id} child", id=event.op_id)

    app.recover()
    order.submit("a", id="a")
    order.submit("b", id="b")
    for stream, op_id in [("one", "c"), ("one", "d"), ("two", "e")]:
        shop.j.append(stream, Placed(), op_id=op_id)

    families = defaultdict(set)
    lines = effect_lines(shop)
    for line in lines:
        families[line["effect_family"]].add(line["key"].split('"')[-2])
    assert sorted(map(sorted, families.values())) == [
        ["a", "a child", "a step"],
        ["b", "b child", "b step"],
        ["c child", "c confirm", "d child", "d confirm"],
        ["e child", "e confirm"],
    ]
    assert len({line["effect_job"] for line in lines}) == len(shop.sent)


@pytest.mark.postgres
def test_child_that_is_enqueued_in_a_transaction_has_the_family_of_its_parent(shop: Shop, postgres_url: str) -> None:
    app = shop.app
    mail = app.effect(name="mail")(shop.send)

    @app.handler
    def child(_: str) -> None:
        mail("child")

    @app.handler
    def order(_: str) -> None:
        mail("parent")
        with connect(postgres_url) as connection, connection.transaction():
            child.submit("a", id="a", connection=connection)

    with app.override(postgres_url):
        order.submit("a", id="a")
        app.recover()
        lines = effect_lines(shop)

    assert shop.sent == ["parent", "child"]
    assert len({line["effect_family"] for line in lines}) == 1


def test_lines_of_failed_attempts_and_lookups_name_the_job_and_its_family(shop: Shop) -> None:
    @shop.app.effect(retry=Retry(attempts=2))
    def mail() -> None:
        raise TimeoutError

    @mail.reconcile
    def find() -> None:
        raise ConnectionError

    @shop.app.handler
    def order(_: str) -> None:
        mail()

    order.submit("a", id="a")

    lines = effect_lines(shop)
    assert {"effect_intended", "effect_raised", "effect_unresolved", "lookup_raised"} <= {
        each["event"] for each in lines
    }
    assert len({(line["effect_job"], line["effect_family"]) for line in lines}) == 1
