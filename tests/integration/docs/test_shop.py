"""The shop example, judged by the records of localstripe and aiosmtpd."""

import contextlib
import os
import random
import re
import shutil
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

import httpx
import pytest

import journal
from tests.conftest import ROOT
from tests.support.shop import Shop
from tests.support.workers import EVENTS


@pytest.mark.slow(nightly=True)
def test_200_orders_survive_40_kills(tmp_path: Path) -> None:
    rng = random.Random(19)
    orders = {str(number): "good" if number % 20 else "declined" for number in range(200)} | {"1": "poison"}
    with Shop(tmp_path / "journal") as shop:
        for index, event in enumerate([*EVENTS, None] * 10):
            with shop.kill_at(event) if event else contextlib.nullcontext():
                for order, customer in [*orders.items()][index * 5 : index * 5 + 5]:
                    shop.order(order, customer)
            if event is None:
                shop.kill(rng.choice(shop.workers))
                shop.advance(timedelta(days=1))  # Later kills also interrupt retries, lookups and reminders.
        shop.finish()

        charges, mails, j = shop.providers.charges(), shop.providers.mails, shop.journal
        subjects = {"good": ["receipt", "reminder"], "declined": ["declined"], "poison": []}
        expected = {(order, subject) for order, customer in orders.items() for subject in subjects[customer]}
        missing = expected - set(mails)
        uncertain = {(str(each.key[1]).removeprefix("order-"), each.key[0]) for each in j.effects(phase="uncertain")}
        found = sum(record.via == "reconcile" for record in j.effects(phase="accepted"))

        assert shop.kills == 40
        assert sorted(charges) == sorted(order for order, customer in orders.items() if customer == "good")
        assert sorted(mails) == sorted(expected - missing)
        assert set() < missing < uncertain
        assert found > 0
        assert shop.events["charge-received", "1"] > 1  # The poison order was retried, and blocked no other.


def test_one_command_starts_the_shop(tmp_path: Path) -> None:
    journal.open(tmp_path / "shop.journal", create=True).close()
    shutil.copytree(ROOT / "docs/examples/shop", tmp_path / "shop")
    command = [sys.executable, "-m", "shop.run", "0"]
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    with subprocess.Popen(
        command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            assert process.stdout is not None
            lines = process.stdout
            url = next(found[0] for line in lines if (found := re.search(r"http://[\d.:]+", line)))
            with httpx.Client(transport=httpx.HTTPTransport(retries=8), timeout=60) as client:
                order = {"id": "7", "customer": "cus_good", "email": "ann@example.org", "cents": 1200}
                assert client.post(f"{url}/orders", json=order).status_code == 202
            assert any("mail-stored 7 receipt" in line for line in lines)
        finally:
            process.terminate()
            process.communicate()
