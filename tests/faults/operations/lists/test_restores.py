"""After a restore, what the old logs show of an earlier version doesn't decide what becomes of the latest one."""

import contextlib

import pytest

from journal import Accepted, Intent, NotPerformed
from tests.support.restores import Shop

SIGNED = {"actor": "ann", "reason": "restored"}


@pytest.fixture
def shop(tmp_path):
    with contextlib.ExitStack() as stack:
        yield Shop(tmp_path, stack, [tmp_path / "restored"], events=dict | None)


def run(shop, rows, *, error=None, has_request=False, **options):
    """Mail each row's address, and return the state of each row that is left."""

    def send(address):
        if error is not None:
            raise error
        return shop.send(address)

    def mails(row):
        if row.data is not None:
            request = {"request": row.data} if has_request else {}
            yield Intent(("mail", row.id), lambda: send(row.data["to"]), permanent=LookupError, **request, **options)

    return {each.id: each.state for each in shop.j.run_rows("mails", rows, intents=mails, max_sleep=0).left}


def restore(shop, *lost_files, **options):
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, **SIGNED)
    for rows in lost_files:
        run(shop, rows, **options)
    shop.j.admin.release(**SIGNED)


def test_row_that_comes_back_can_be_sent_although_the_logs_show_that_its_removal_withdrew_it(shop):
    run(shop, {"bob": {"to": "old"}}, error=NotPerformed("down"))
    shop.back_up()
    run(shop, {"bob": None})
    restore(shop, {"bob": None})

    # As for any mail that the logs name, a person has to rule out a later attempt in a log file that is missing.
    assert run(shop, {"bob": {"to": "new"}}) == {"bob": "uncertain"}
    shop.j.admin.resolve(("mail", "bob"), NotPerformed("checked"), **SIGNED)
    assert run(shop, {"bob": {"to": "new"}}) == {}
    assert shop.sent == ["new"]


def test_row_that_comes_back_is_uncertain_if_the_logs_show_that_it_was_withdrawn_in_doubt(shop):
    run(shop, {"ann": {"to": "ann"}})
    shop.back_up()
    run(shop, {"bob": {"to": "old"}}, error=TimeoutError(), idempotent=30)
    run(shop, {"bob": None}, idempotent=30)
    restore(shop, {"bob": {"to": "old"}}, {"bob": None}, idempotent=30)

    assert run(shop, {"bob": {"to": "new"}}, idempotent=30) == {"bob": "uncertain"}
    assert shop.sent == ["ann"]


def test_lost_attempt_is_not_repeated_under_its_idempotency_key_unless_its_row_is_given(shop):
    run(shop, {"ann": {"to": "ann"}})
    shop.back_up()
    run(shop, {"stranger": {"to": "stranger"}}, error=TimeoutError(), idempotent=3_600)
    restore(shop, {"stranger": {"to": "stranger"}}, idempotent=3_600)

    assert run(shop, {"ann": {"to": "ann"}}, idempotent=3_600) == {"stranger": "missing"}
    assert shop.sent == ["ann"]


def test_corrected_row_finishes_if_the_attempt_in_the_backup_is_resolved_as_not_performed(shop):
    def resolve(outcome):
        position = shop.j.get_effect(("mail", "bob")).position
        shop.j.admin.resolve(("mail", "bob"), outcome, expected_position=position, **SIGNED)

    corrected = {"bob": {"to": "new"}}
    run(shop, {"bob": {"to": "old"}}, error=TimeoutError(), has_request=True)
    shop.back_up()
    resolve(NotPerformed("checked"))
    run(shop, corrected, has_request=True)
    restore(shop, corrected, has_request=True)
    shop.j.admin.confirm_restored(logs=shop.logs, ignore_changes=["request"], **SIGNED)

    for outcome in (NotPerformed("nothing went to the old address"), Accepted("new")):
        assert run(shop, corrected, has_request=True) == {"bob": "uncertain"}
        resolve(outcome)
    assert (run(shop, corrected, has_request=True), shop.sent) == ({}, ["new"])
