"""A restore to any point of a saga repeats nothing, if the operator follows the manual's checklist."""

import contextlib
import itertools

import pytest

from journal.errors import JournalBusyError
from tests.integration.situations.displays import command_line_offer
from tests.integration.situations.orders import DONE, ORDER, UNDONE, Provider
from tests.support import cli  # noqa: F401 - makes each command faster
from tests.support.operators import BY
from tests.support.restores import Shop


class Orders:
    """A shop that takes a backup when it logs its line number `backup_at`. Each commit of a saga logs a line."""

    def __init__(self, folder, stack, locations, ending, runner, backup_at):
        self.provider = Provider(**({"ship": "declined"} if ending == "declined" else {}))
        self.saga = self.provider.saga(has_wait=True)
        self.shop = Shop(folder, stack, locations[1:], state=self.saga.reducer, events=self.saga.reducer.events)
        self.shop.location = locations[0]
        self.logger = self.shop._options["logger"]
        self.ending = ending
        self.runner = runner
        self.has_backup = False
        self.saga.recover(self.shop.j)
        lines = itertools.count(1)

        def back_up(_=None):
            self.shop.back_up()
            self.has_backup = True

        if backup_at == 0:
            back_up()
        self.logger.addFilter(lambda _: next(lines) != backup_at or back_up() or True)

    def work(self):
        if self.runner == "run":
            self.saga.run(self.shop.j, "7", ORDER)
        else:
            self.saga.start(self.shop.j, "7", ORDER)
            self.saga.recover(self.shop.j, max_sleep=0)

    def decide(self):
        if self.ending == "cancelled":
            self.saga.cancel(self.shop.j, "7")
        else:
            self.saga.answer(self.shop.j, "7", "approval")

    def follow_checklist(self):
        shop = self.shop
        self.logger.filters.clear()
        shop.restore()
        shop.j.admin.confirm_restored(logs=shop.logs, **BY)
        for _ in range(12):
            shop.clock.advance(600)
            self.work()
            # The request is only accepted once the events before it have come back.
            with contextlib.suppress(JournalBusyError):
                self.decide()
            self.saga.recover(shop.j, max_sleep=0)
            shop.j.admin.release(**BY)
            problems = [each for each in shop.j.admin.status().problems if each.reason != "looking-up"]
            if not problems and not self.saga.unfinished(shop.j):
                return
            # The saga had ended before the restore, so every uncertain effect has happened.
            for problem in problems:
                if problem.reason in ("uncertain", "uncertain-effect"):
                    resolutions = [each for each in problem.remedies if each.action.startswith("resolve")]
                    offers = [each for each in resolutions if each.outcome in ("accepted", "as-found")]
                    command_line_offer(shop, (offers or resolutions[-1:])[0]).take()
        pytest.fail(f"the restore doesn't end: {problems}")


@pytest.mark.parametrize(
    "store, stride",
    [
        ("lmdb", 7),
        pytest.param("postgres", 17, marks=pytest.mark.postgres),
        pytest.param("lmdb", 1, marks=pytest.mark.slow(nightly=True)),
        pytest.param("postgres", 1, marks=[pytest.mark.postgres, pytest.mark.slow(nightly=True)]),
    ],
)
@pytest.mark.parametrize("runner", ["run", "cursor"])
@pytest.mark.parametrize("ending", ["done", "declined", "cancelled"])
def test_restore_to_any_point_repeats_and_loses_nothing(request, tmp_path, store, stride, runner, ending):
    books = DONE if ending == "done" else UNDONE
    first = 0 if stride == 1 else {"run": 3, "cursor": 6}[runner]  # The samples of the two runners differ.
    for backup_at in itertools.count(first, stride):
        folder = tmp_path / str(backup_at)
        folder.mkdir()
        locations = [folder / "live", folder / "restored"]
        if store == "postgres":
            locations = [request.getfixturevalue("new_postgres_url")() for _ in locations]
            request.getfixturevalue("monkeypatch").setenv("JOURNAL_URL", locations[1])
        with contextlib.ExitStack() as stack:
            orders = Orders(folder, stack, locations, ending, runner, backup_at)
            orders.work()
            orders.decide()
            orders.work()
            orders.saga.recover(orders.shop.j, max_sleep=0)  # `run` leaves the notification to the worker.
            assert orders.provider.books == books
            if not orders.has_backup:
                break

            orders.follow_checklist()

            assert orders.provider.books == books, backup_at
            assert orders.saga.get(orders.shop.j, "7").status == ("done" if ending == "done" else "undone")
    assert backup_at > 2 * len(books)
