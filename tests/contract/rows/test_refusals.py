"""Lists and arguments that are refused. `Script.refusal` checks that a preview agrees, and that nothing is stored."""

import math
import unicodedata
from datetime import UTC, datetime, timedelta, timezone

import pytest

from journal import Execute
from journal.errors import InvalidOperationError
from tests.contract.rows.scripts import HOUR, file_of, payout
from tests.support.stubs import Crash, raising

# One list for each journal


@pytest.mark.parametrize("use", ["stream", "cursor", "list"])
def test_new_list_in_a_journal_that_is_in_use_is_refused(payouts, use):
    if use == "stream":
        payouts.j.append("order-1", payout(), op_id="placed")
    elif use == "cursor":
        payouts.j.save_cursor("orders", 0)
    else:
        payouts.j.run_rows("refunds", {}, intents=payouts.intents)

    assert "journal of its own" in payouts.refusal(file_of("a"))


def test_list_continues_after_another_cursor_has_begun_to_read_it(payouts):
    payouts.run(file_of("a"))
    payouts.j.save_cursor("export", 0)

    assert (payouts.left(file_of("ab")), len(payouts.paid)) == ({}, 2)


def test_first_run_that_dies_after_storing_its_rows_does_not_make_its_journal_look_used(payouts):
    with pytest.raises(Crash):
        payouts.run(file_of("ab"), on_progress=raising(Crash()))
    assert (payouts.j.sequence("a"), payouts.requests) == (1, [])

    assert (payouts.left(file_of("ab")), len(payouts.paid)) == ({}, 2)


# Removals


@pytest.mark.parametrize("has_run", [False, True])
def test_new_list_whose_rows_are_all_none_is_refused(sync, has_run):
    if has_run:
        sync.run({})

    assert "{}" in sync.refusal(dict.fromkeys("ab"))
    assert (sync.left({"a": {}, "b": {}}), len(sync.pushed)) == ({}, 2)


def test_more_removals_than_remove_missing_are_refused_with_the_other_changes(sync):
    sync.run(dict.fromkeys("abc", 1))

    assert "remove_missing" in sync.refusal({"a": 2, "d": 1}, remove_missing=1)
    assert sync.left({"a": 2, "d": 1}, remove_missing=2) == {}
    assert sorted(sync.pushed[3:]) == [("a", 2), ("b", None), ("c", None), ("d", 1)]


def test_empty_list_removes_nothing_however_high_remove_missing_is(sync):
    sync.run({"a": 1})

    assert "None" in sync.refusal({}, remove_missing=100)
    assert (sync.left({"a": None}, remove_missing=100), sync.pushed[1:]) == ({}, [("a", None)])


# Older rows


@pytest.mark.parametrize(
    "newer, older, options",
    [
        ({"a": 2}, {"a": 1}, {}),
        ({"a": 2}, {"a": None}, {}),
        ({"a": None}, {"a": 1}, {}),
        ({"a": 1, "b": 1}, {"a": 1}, {"remove_missing": 1}),
    ],
    ids=["edit", "removal", "return", "absence"],
)
def test_older_rows_that_would_undo_a_change_are_refused(sync, newer, older, options):
    monday, tuesday = sync.now - 200, sync.now - 100
    sync.run({"a": 1}, as_of=monday)
    sync.run(newer, as_of=tuesday)

    assert "newer" in sync.refusal({"new": 1} | older, as_of=monday, **options)


def test_older_rows_that_change_no_newer_version_run(sync):
    monday, tuesday, wednesday = sync.now - 300, sync.now - 200, sync.now - 100
    sync.fail({"a": 1, "b": 1}, "before", ("push", "a"), as_of=monday)
    sync.run({"c": 1}, as_of=wednesday)

    assert sync.left({"a": 1, "b": 2, "c": 1, "d": 1}, as_of=tuesday) == {}
    assert sorted(sync.pushed[2:]) == [("a", 1), ("b", 2), ("d", 1)]


def test_change_with_the_same_time_or_without_one_is_accepted(sync):
    monday = sync.now - 0.123456

    for data, as_of in [(1, monday), (2, monday), (3, None)]:
        assert sync.left({"a": data}, as_of=as_of) == {}

    assert sync.pushed == [("a", 1), ("a", 2), ("a", 3)]


def test_time_in_the_future_does_not_block_later_files(sync):
    sync.run({"a": 1}, as_of=sync.now + 365 * 86_400)

    assert "newer" in sync.refusal({"a": 2}, as_of=sync.now - 1)
    assert (sync.left({"a": 2}, as_of=sync.now), len(sync.pushed)) == ({}, 2)


def test_datetime_in_any_zone_is_compared_with_a_posix_time(sync):
    noon = datetime.fromtimestamp(sync.now - 100, UTC)
    east, west = timezone(timedelta(hours=9)), timezone(timedelta(hours=-9))
    sync.run({"a": 1}, as_of=noon.timestamp())

    assert "newer" in sync.refusal({"a": 2}, as_of=noon.astimezone(east) - timedelta(seconds=1))
    assert sync.left({"a": 2}, as_of=noon.astimezone(west) + timedelta(seconds=1)) == {}


# Respelled IDs

RESPELLINGS = [
    ("000417", "417"),
    ("417", "000417"),
    ("2030-01/000417", "2030-01/417"),
    ("417", "417.0"),
    ("+4917012345", "4917012345"),
    ("Ann@example.com", "ann@example.com"),
    ("José", unicodedata.normalize("NFD", "José")),
    ("ann", "ann "),
    ('="000417"', "000417"),
    ("417", "'417"),
    ("\N{BYTE ORDER MARK}417", "417"),
    ("ann", "an\N{ZERO WIDTH SPACE}n"),
    ("ann lee", "ann\N{NO-BREAK SPACE}lee"),
    ("ann lee", "Ann  Lee"),
]


@pytest.mark.parametrize("stored, new", RESPELLINGS, ids=ascii)
def test_new_id_that_respells_an_absent_one_is_refused(payouts, stored, new):
    payouts.run(file_of([stored]))

    message = payouts.refusal(file_of(["other", new]))

    assert repr(stored) in message
    assert repr(new) in message
    assert (payouts.left(file_of(["other", stored])), payouts.paid) == ({}, [(stored, 100), ("other", 100)])


def test_respelled_id_is_refused_although_remove_missing_would_remove_the_old_one(payouts):
    payouts.run(file_of(["000417"]))

    assert "'000417'" in payouts.refusal(file_of(["417"]), remove_missing=10)


def test_respelled_id_is_refused_although_the_old_one_was_removed_earlier(payouts):
    payouts.run(file_of(["000417"]))
    payouts.run({"000417": None})

    assert "'000417'" in payouts.refusal(file_of(["417"]))


def test_giving_both_spellings_of_one_id_lets_no_other_respelling_through(payouts):
    payouts.run(file_of(["0417", "0418", "0419"]))

    message = payouts.refusal(file_of(["0417", "417", "418", "419", "0500", "500"]))

    assert "'418' like '0418', '419' like '0419'." in message


def test_giving_both_spellings_makes_them_two_rows(payouts):
    payouts.run(file_of(["000417"]))

    assert payouts.left(file_of(["000417", "417"])) == payouts.left(file_of(["417"])) == {}
    assert payouts.paid == [("000417", 100), ("417", 100)]


@pytest.mark.parametrize(
    "stored, new", [("417", "4170"), ("1.5", "1.50"), ("4-17", "417"), ("Jose", "José")], ids=ascii
)
def test_id_that_is_only_similar_is_a_new_row(payouts, stored, new):
    payouts.run(file_of([stored]))

    assert (payouts.left(file_of([new])), len(payouts.paid)) == ({}, 2)


@pytest.mark.parametrize(
    "days",
    [["aB3", "Ab3", "AB3", "x9", "X9"], ["07", "7", "007", "8", "08"], ["a b", "ab", "a  b", "c d", "cd"]],
    ids=str,
)
def test_daily_files_whose_ids_really_differ_in_that_way_are_refused_once(payouts, days):
    first, second, *later = days
    payouts.run(file_of([first]))

    assert "both" in payouts.refusal(file_of([second]))
    assert payouts.left(file_of([first, second])) == {}
    for each in later:
        assert payouts.left(file_of([each])) == {}
    assert [each for each, _ in payouts.paid] == days


@pytest.mark.parametrize(
    "twins, stored, new",
    [(["aB", "Ab"], "000417", "417"), (["07", "7"], "Ann", "ann"), (["a b", "ab"], "000417", "417")],
    ids=["case", "number", "spaces"],
)
def test_ids_that_differ_in_one_way_leave_the_other_checks_on(payouts, twins, stored, new):
    payouts.run(file_of([*twins, stored]))

    assert repr(stored) in payouts.refusal(file_of([new]))


# Arguments


@pytest.mark.invalid_input
@pytest.mark.parametrize(
    "rows, error",
    [
        ([("a", 1)], TypeError),
        ({"a"}, TypeError),
        (None, TypeError),
        ({"a": 1, 417: 1}, TypeError),
        ({"a": 1, 417: None}, TypeError),
        ({"a": 1, "": 1}, ValueError),
        ({"a": 1, "b" * 10_000: 1}, ValueError),
        ({"a": 1, "b": object()}, InvalidOperationError),
    ],
    ids=["pairs", "set", "none", "number", "removed number", "empty id", "long id", "unknown type"],
)
def test_invalid_rows_store_nothing(sync, rows, error):
    assert sync.refusal(rows, error)


@pytest.mark.invalid_input
@pytest.mark.parametrize(
    "option, value, error",
    [
        ("as_of", "2030-01-01", TypeError),
        ("as_of", "1700000000", TypeError),
        ("as_of", True, TypeError),
        ("as_of", datetime(2020, 1, 1), ValueError),  # noqa: DTZ001 - the missing zone is the mistake
        ("as_of", math.nan, ValueError),
        ("as_of", 1e308, ValueError),
        ("as_of", 1_700_000_000_000, ValueError),
        ("allow_lookalikes", "no", TypeError),
        ("remove_missing", True, TypeError),
        ("remove_missing", 0.5, TypeError),
        ("remove_missing", -1, ValueError),
    ],
    ids=str,
)
def test_invalid_option_of_a_run_or_a_preview_stores_nothing(sync, option, value, error):
    assert option in sync.refusal({"a": 1}, error, **{option: value})


@pytest.mark.invalid_input
@pytest.mark.parametrize("name, error", [(0, TypeError), (None, TypeError), ("", ValueError)])
def test_invalid_name_stores_nothing(sync, name, error):
    sync.name = name

    assert sync.refusal({"a": 1}, error)


@pytest.mark.invalid_input
@pytest.mark.parametrize(
    "option, value, error",
    [
        ("intents", [], TypeError),
        ("on_progress", 1, TypeError),
        ("concurrency", 0, ValueError),
        ("concurrency", "4", TypeError),
        ("max_sleep", -1, ValueError),
        ("timeout", "1", TypeError),
    ],
    ids=str,
)
def test_invalid_option_of_a_run_stores_nothing(sync, option, value, error):
    with pytest.raises(error, match=option):
        sync.run({"a": 1}, **{option: value})

    assert (sync.j.head(), list(sync.j.admin.consumers())) == (0, [])


def book(tx):
    tx.append("ledger", 1)


@pytest.mark.parametrize("name", ["Execute", "on_permanent_failure"])
def test_command_or_handler_is_refused_before_any_effect_of_the_row(payouts, name):
    def intents(row):
        last = Execute(book, name="book") if name == "Execute" else payouts.mail(row, on_permanent_failure=lambda _: [])
        return [payouts.pay(row), last]

    (row,) = payouts.run(file_of("a"), intents=intents).left

    assert (row.state, payouts.requests) == ("stuck", [])
    assert "use a Saga" in row.error
    assert (payouts.left(file_of("a")), len(payouts.paid)) == ({}, 1)


# Complete exports


@pytest.mark.parametrize(
    "older", [{"a": 1, "new": 1}, {"a": 2}, {"a": 1, "b": 1}], ids=["addition", "edit", "return of an unknown row"]
)
@pytest.mark.parametrize("options", [{}, {"remove_missing": 5}], ids=["partial", "complete"])
def test_older_file_changes_nothing_after_a_complete_export(sync, older, options):
    monday, tuesday, wednesday = sync.now - 300, sync.now - 200, sync.now - 100
    sync.run({"a": 1}, as_of=monday, remove_missing=5)
    sync.run({"a": 1}, as_of=wednesday, remove_missing=5)

    assert sync.left({"a": 1}, as_of=monday, remove_missing=5) == {}  # It doesn't turn the date back either.
    assert "newer" in sync.refusal(older, as_of=tuesday, **options)


def test_dates_that_a_wrong_clock_has_stored_are_ignored(sync):
    sync.clock.advance(24 * HOUR)
    sync.run({"a": 1}, as_of=sync.now, remove_missing=5)
    sync.clock.advance(-24 * HOUR)

    assert sync.left({"a": 2, "b": 1}, as_of=sync.now, remove_missing=5) == {}
    assert "newer" in sync.refusal({"a": 2, "b": 1, "c": 1}, as_of=sync.now - 2 * 3600)


def test_row_that_is_removed_before_its_first_run_is_not_paid_by_an_older_file(payouts):
    payouts.run({"a": payout(), "b": None}, as_of=payouts.now)

    assert "newer" in payouts.refusal(file_of("ab"), as_of=payouts.now - 2 * 3600)
    assert payouts.paid == [("a", 100)]


def test_removal_of_a_row_that_is_older_than_the_journal_is_pushed_once(sync):
    for _ in range(2):
        assert sync.left({"a": 1, "old": None}) == {}

    assert sync.pushed == [("a", 1), ("old", None)]


# IDs that have changed beyond their spelling


def sheet(*ids):
    """Return rows that have their ID in a cell, and whose amounts follow their order."""
    return {each: payout(100 + index) | {"id": each} for index, each in enumerate(ids)}


@pytest.mark.parametrize("place", range(3))
def test_new_id_with_the_place_and_the_data_of_an_absent_row_is_refused(payouts, place):
    ids = ["a", "b"]
    payouts.run(sheet(*ids[:place], "73928e05", *ids[place:]))
    payouts.run({"later": payout()})
    mangled = sheet(*ids[:place], "7392800000", *ids[place:])

    assert "'7392800000' like '73928e05'" in payouts.refusal(mangled)
    assert payouts.preview(mangled, remove_missing=2)["7392800000"] == "new"


@pytest.mark.parametrize("order", [list, reversed], ids=["oldest first", "newest first"])
def test_changed_id_of_a_row_that_came_alone_and_was_corrected_is_refused(payouts, order):
    def file(**last):
        return dict(order([*sheet("a", "b").items(), *last.items()]))

    payouts.run(file())
    payouts.run(file(old=payout(7, account="closed")))
    payouts.run(file(old=payout(7)))

    assert "'new' like 'old'" in payouts.refusal(file(new=payout(7)))


@pytest.mark.parametrize("order", [list, reversed], ids=["oldest first", "newest first"])
def test_file_with_the_last_two_months_of_equal_payouts_runs(payouts, order):
    months = [[(f"{month}/{person}", payout(person)) for person in range(1, 4)] for month in range(4)]

    for month in range(1, 4):
        assert payouts.left(dict(order(months[month - 1] + months[month]))) == {}

    assert len(payouts.paid) == 12


def test_next_file_runs_although_an_old_row_was_copied_into_its_place(payouts):
    payouts.run(sheet(*"abcdef"))

    assert payouts.left(sheet(*"ghcjkl")) == {}


@pytest.mark.parametrize("blank", [{}, {"note": None}])
def test_new_row_without_any_data_may_take_the_place_of_another(sync, blank):
    sync.run({"a": {"note": "first"}, "b": blank})

    assert sync.left({"a": {"note": "first"}, "c": blank}) == {}


def test_removed_row_may_return_in_the_place_of_another(sync):
    for rows in ({"c": 2}, {"c": None}, {"a": 1, "b": 2}, {"a": 1, "c": 2}):
        assert sync.left(rows) == {}


def test_row_of_an_earlier_file_is_no_neighbour_although_no_effect_came_in_between(sync):
    for rows in ({"old": 5}, {"a": 1}, {"new": 5, "a": 1}):
        assert sync.left(rows, intents=lambda _: []) == {}


def test_new_row_may_take_the_place_of_one_whose_data_was_deleted(payouts):
    payouts.run(sheet("a", "b"))
    payouts.j.store.compact("b", next(payouts.j.read("b")).position)

    assert payouts.left(sheet("a", "c")) == {}


def test_member_who_joins_as_another_leaves_gets_the_same_voucher(payouts):
    payouts.run(file_of("abc"))

    assert payouts.left(file_of("abd")) == {}


@pytest.mark.parametrize("old, new", [("000417", "417"), ("73928e05", "7392800000")])
def test_allow_lookalikes_accepts_the_ids_of_one_call_only(payouts, old, new):
    payouts.run(sheet("a", old, "0418"))

    assert payouts.left(sheet("a", new, "0418"), allow_lookalikes=True) == {}
    assert payouts.left(sheet("a", new, "0418")) == {}
    assert (new, 101) in payouts.paid
    assert "'418' like '0418'" in payouts.refusal(file_of(["418"]))


@pytest.mark.parametrize("old, new", [("000417", "417"), ("73928e05", "7392800000")])
def test_changed_id_is_refused_although_the_same_call_removes_the_old_one(payouts, old, new):
    payouts.run(sheet("a", old))

    assert f"{new!r} like {old!r}" in payouts.refusal(sheet("a", new) | {old: None})
    assert f"{new!r} like {old!r}" in payouts.refusal(sheet("a") | {old: None} | sheet("a", new))


def test_removal_under_a_respelled_id_is_refused_unless_it_has_the_stored_id_too(payouts):
    payouts.fail(file_of(["000417"]), "before", ("pay", "000417"))

    assert "'417' like '000417'" in payouts.refusal({"417": None})
    assert payouts.left({"000417": None, "417": None}) == {}


def test_removal_of_a_mangled_id_ends_no_check(payouts):
    payouts.run(file_of(["000417", "000418"]))
    payouts.run({"000417": payout(), "417": None})

    assert "'418' like '000418'" in payouts.refusal(file_of(["418"]))
    assert "'417' like '000417'" in payouts.refusal(file_of(["417"]))
