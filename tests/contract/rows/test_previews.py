"""`preview_rows`. Its refusals are tested with those of a run, in `test_refusals.py`."""

from tests.contract.rows.scripts import DEFERRED


def test_preview_names_the_plan_for_each_row_that_is_changed_or_unfinished(sync):
    for each in ("waiting", "absent", "corrected", "withdrawn"):
        sync.before["push", each] = DEFERRED
    finished = ["same", "edited", "removed", "gone", "back", "finished and absent"]
    sync.run(dict.fromkeys([*finished, "waiting", "absent", "corrected", "withdrawn"], 1) | {"rejected": "bad"})
    sync.run({"gone": None, "back": None})
    before = sync.j.head(), list(sync.requests)
    rows = {"same": 1, "edited": 2, "removed": None, "gone": None, "back": 1, "new": 1, "unknown": None}

    plans = sync.preview(rows | {"waiting": 1, "corrected": 2, "withdrawn": None, "rejected": "bad"})

    assert plans == {
        "new": "new",
        "unknown": "removed",
        "edited": "edited",
        "corrected": "edited",
        "back": "edited",
        "removed": "removed",
        "withdrawn": "removed",
        "waiting": "unfinished",
        "rejected": "unfinished",
        "absent": "missing",
    }
    assert (sync.j.head(), sync.requests) == before


def test_preview_of_a_new_list_does_not_claim_the_journal(sync):
    assert sync.j.preview_rows("another list", {"a": 1}) == {"a": "new"}

    assert (sync.j.head(), list(sync.j.admin.consumers())) == (0, [])
    assert sync.left({"a": 1}) == {}


def test_preview_shows_what_remove_missing_would_remove(sync):
    sync.fail({"a": 1, "b": 1, "c": 1}, "before", ("push", "c"))

    assert sync.preview({"a": 1}, remove_missing=2) == {"b": "removed", "c": "removed"}


def test_preview_shows_the_rows_that_a_killed_run_has_not_reached(sync):
    sync.kill(dict.fromkeys("abcd", 1), "before", ("push", "b"))

    assert sync.preview(dict.fromkeys("abc", 1)) == {"b": "unfinished", "c": "unfinished", "d": "missing"}


def test_preview_works_on_a_readonly_journal(sync):
    sync.fail({"a": 1}, "before", ("push", "a"))
    sync.reopen(readonly=True, create=False)

    assert sync.preview({"a": 1, "b": 1}) == {"a": "unfinished", "b": "new"}
