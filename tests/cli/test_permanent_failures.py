"""What an operator sees and can do if a retry fails permanently after an attempt that may have happened."""

import shlex
from contextlib import closing
from pathlib import Path

import pytest

from journal.admin import Applied
from tests.support.cli import printed_command
from tests.support.refusals import RefusedShop


def test_true_decline_needs_no_operator(tmp_path: Path) -> None:
    shop = RefusedShop(tmp_path, found=None)
    with closing(shop):
        shop.work()
        shop.work(after=600)
        effect = shop.admin.describe_effect("charge")
        assert effect is not None
        assert "an earlier attempt may have succeeded" in str(effect.cause)
        assert not shop.admin.status().needs_operator

        shop.clock.advance(90)  # The grace period has ended, but the program has not run again.
        assert not shop.admin.status().needs_operator

        shop.work()
        assert (shop.admin.attention(), shop.requests, shop.shipped) == ([], 2, 0)


@pytest.mark.slow
@pytest.mark.parametrize("option, requests, shipped", [("--as-found", 2, 1), ("--not-performed", 3, 0)])
def test_printed_resolution_settles_a_result_that_was_found_after_a_permanent_failure(
    tmp_path: Path, option: str, requests: int, shipped: int
) -> None:
    shop = RefusedShop(tmp_path, found="charge-1")
    with closing(shop):
        shop.work_until_looked_up()
        status = shop.command("status", tmp_path).stdout
        (command,) = (line.strip() for line in status.splitlines() if option in line)
        history = shop.command(*printed_command(status, "show")).stdout
        assert 'The lookup found: "charge-1"' in history
        assert command in history

        assert shop.command(*shlex.split(command)[1:]).exit_code == 0
        shop.work()

        assert (shop.admin.attention(), shop.requests, shop.shipped) == ([], requests, shipped)


def test_bulk_resolution_skips_a_result_that_was_found_after_a_permanent_failure(tmp_path: Path) -> None:
    shop = RefusedShop(tmp_path, found="declined-1")
    with closing(shop):
        shop.work_until_looked_up()
        (effect,) = shop.admin.attention()

        result = shop.command("resolve", tmp_path, "--all", "--group", effect.group, "--as-found", "--reason", "r")
        applied = shop.admin.resolve_all([effect.record.position], "as-found", actor="ann", reason="r")

        assert (result.exit_code, applied) == (1, Applied(changed=0, unchanged=1))
        assert "resolved on its own" in result.stderr
        assert shop.admin.attention() == [effect]


def test_success_behind_a_permanent_failure_can_be_recorded(tmp_path: Path) -> None:
    shop = RefusedShop(tmp_path, found=None, has_lookup=False)
    with closing(shop):
        shop.work_until_looked_up()
        effect = shop.admin.describe_effect("charge")
        assert effect is not None
        assert (effect.record.reason, effect.may_have_happened) == ("permanent", True)

        answer = ["--at", effect.record.position, "--accepted", '"charge-1"', "--reason", "checked"]
        assert shop.command("resolve", tmp_path, "charge", *answer).exit_code == 0
        shop.work()

        assert (shop.requests, shop.shipped) == (2, 0)  # The cursor has passed the event.
