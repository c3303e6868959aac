"""Jobs whose operations are so large that a worker lists them without their payloads."""

import contextlib

import pytest

from journal import App
from journal.errors import CorruptRecordError
from tests.support.postgres import sql

LARGE = "x" * 100_000


def test_large_and_small_operations_reach_the_handler(postgres_url: str) -> None:
    operations = {"first": LARGE, "none": None, "é" * 2_048: LARGE + "y", "small": "z"}
    with contextlib.closing(App(postgres_url)) as app:

        @app.handler
        def echo(text: str | None) -> str | None:
            return text

        jobs = {op_id: echo.submit(text, id=op_id) for op_id, text in operations.items()}
        app.recover()

        assert {op_id: job.result(timeout=0) for op_id, job in jobs.items()} == operations
        assert echo.submit(LARGE, id="first").result(timeout=0) == LARGE


def test_large_operation_with_a_corrupt_id_starts_no_job(postgres_url: str) -> None:
    with contextlib.closing(App(postgres_url)) as app:

        @app.handler
        def work(text: str) -> None: ...

        work.submit(LARGE, id="right")
        sql(
            postgres_url,
            "UPDATE log SET body = overlay(body PLACING 'wrong' FROM position('right' IN body)) WHERE sequence = 1",
        )

        with pytest.raises(CorruptRecordError, match="checksum"):
            app.recover()
