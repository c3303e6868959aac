import contextlib
import sqlite3
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from journal import App, Committed
from journal.app.read_models.model import ReadModel

RESET = ["DROP TABLE IF EXISTS sales", "CREATE TABLE sales (cents)"]


def insert(db: sqlite3.Connection, event: Committed) -> None:
    db.execute("INSERT INTO sales VALUES (?)", (event.operation,))


class Shop:
    def __init__(self, location: Any, database: Path) -> None:
        self.location = location
        self.database = database
        self.app = App(location)

    def deploy(self, function: Any = insert, name: str = "sales", **options: Any) -> ReadModel:
        self.app.close()
        self.app = App(self.location)
        return self.app.read_model(self.connect, reset=RESET, name=name, **options)(function)

    def connect(self) -> sqlite3.Connection:
        return sqlite3.connect(self.database)

    def sell(self, *amounts: int) -> int:
        return max(self.app.journal.append("till", cents, op_id=f"sale-{cents}").position for cents in amounts)

    def rows(self) -> list[int]:
        with contextlib.closing(self.connect()) as db:
            return [cents for (cents,) in db.execute("SELECT cents FROM sales")]


@pytest.fixture
def shop(path: Any, tmp_path: Path) -> Iterator[Shop]:
    shop = Shop(path, tmp_path / "shop.db")
    yield shop
    shop.app.close()


def test_recover_and_workers_apply_each_event_once(shop: Shop) -> None:
    sales = shop.deploy()
    shop.sell(1, 2)
    shop.app.recover()
    assert shop.rows() == [1, 2]
    with shop.app.worker(), shop.app.worker(handlers=[sales]):
        sales.wait(shop.sell(3, 4))
        assert shop.rows() == [1, 2, 3, 4]
        sales.rebuild()
    assert shop.rows() == [1, 2, 3, 4]
