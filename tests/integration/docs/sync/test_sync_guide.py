"""The scripts of docs/guides/sync.md keep a CRM up to date."""

import json
import runpy
import time
from pathlib import Path

import pytest

import journal
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import edit
from tests.integration.docs.sync.crm_server import Crm
from tests.support.http_server import serving

SINGLE, BULK = "push.py", "push_in_bulk.py"
OPEN = 'journal.open("crm.journal"'
HOUR_NS = 3600 * 10**9
A, B, C, INVALID = ({"email": email} for email in ("a@example.com", "b@example.com", "c@example.com", "a@"))
MANY = {f"contact-{number}": A for number in range(8)}

both_scripts = pytest.mark.parametrize("script", [SINGLE, BULK])


@pytest.fixture
def crm(tmp_path, monkeypatch):
    with listings("guides/sync.md", tmp_path), serving(Crm()) as server:
        monkeypatch.setenv("CRM_URL", server.url)
        journal.open("crm.journal", create=True).close()
        yield server


def run(script, rows):
    """Run a script on a file with these rows, and return its exit status."""
    Path("contacts.json").write_text(json.dumps(rows), encoding="utf-8")
    with pytest.MonkeyPatch.context() as patch, pytest.raises(SystemExit) as stopped:
        patch.setattr("sys.argv", [script, "contacts.json"])
        patch.setattr("logging.basicConfig", lambda **_options: None)
        runpy.run_path(script, run_name="__main__")
    return stopped.value.code


def shorten_grace(script):
    edit(script, OPEN, f"{OPEN}, grace=0.01")


def never_sleep(script):
    edit(script, "intents=pushes,", "intents=pushes, max_sleep=0,")


@both_scripts
def test_only_edited_rows_are_sent_again_even_if_they_change_back(crm, script):
    for ann in (A, A, B, A):
        assert run(script, {"ann": ann, "../bob?&": C}) == 0
        assert crm.contacts == {"ann": ann, "../bob?&": C}

    assert [fields for ref, fields in crm.applied if ref == "ann"] == [A, B, A]
    assert sum(map(len, crm.requests)) == 4


@both_scripts
def test_missing_row_is_deleted_once_and_sent_again_if_it_returns(crm, script):
    for rows in ({"ann": A, "bob": B}, {"bob": B}, {"bob": B}, {"ann": A, "bob": B}):
        assert run(script, rows) == 0
        assert crm.contacts == rows

    assert [fields for ref, fields in crm.applied if ref == "ann"] == [A, None, A]


@pytest.mark.parametrize("rows", [{}, {"ann": B}], ids=["empty", "short"])
def test_file_that_was_cut_short_changes_nothing(crm, rows):
    edit(SINGLE, "remove_missing=100", "remove_missing=1")
    run(SINGLE, {"ann": A, "bob": B, "cat": C})

    with pytest.raises(ValueError, match="rows are missing"):
        run(SINGLE, rows)

    assert crm.contacts == {"ann": A, "bob": B, "cat": C}


def test_file_of_changes_only_removes_the_rows_that_are_none(crm):
    edit(SINGLE, "remove_missing=100,", "")
    run(SINGLE, {"ann": A, "bob": B})

    assert run(SINGLE, {"ann": None}) == 0
    assert crm.contacts == {"bob": B}


@both_scripts
def test_rejection_only_affects_its_row_until_that_is_corrected(crm, script, capsys):
    assert run(script, {"ann": A, "bob": INVALID, "cat": C}) == 1
    [line] = capsys.readouterr().out.splitlines()
    assert "bob" in line
    assert "rejected" in line
    assert crm.contacts == {"ann": A, "cat": C}

    assert run(script, {"ann": A, "bob": B, "cat": C}) == 0
    assert crm.applied[2:] == [("bob", B)]


@both_scripts
def test_next_version_waits_for_a_late_request(crm, script):
    never_sleep(script)
    late = []
    crm.faults.append(late.append)

    assert [run(script, {"ann": A}), run(script, {"ann": B})] == [75, 75]
    crm.apply(*late)

    assert run(script, {"ann": B}) == 0
    assert crm.applied == [("ann", A), ("ann", B)]


def test_version_that_was_replaced_before_it_arrived_is_left_out(crm):
    never_sleep(SINGLE)
    crm.faults.append(lambda _changes: None)
    assert [run(SINGLE, {"ann": A}), run(SINGLE, {"ann": B})] == [75, 75]
    edit(SINGLE, OPEN, f"{OPEN}, clock=lambda: {time.time_ns() + HOUR_NS}")

    assert run(SINGLE, {"ann": C}) == 0
    assert crm.requests == [{"ann": A}, {"ann": C}]


@both_scripts
def test_row_that_the_crm_already_has_is_not_sent(crm, script):
    """A lookup couldn't tell whether such a request had arrived, so it might overwrite the next version."""
    crm.contacts["ann"] = A

    assert run(script, {"ann": A}) == 0
    assert crm.requests == []


def test_rows_share_requests_of_at_most_concurrency_rows(crm):
    rows = {f"contact-{number}": A for number in range(30)}
    edit(BULK, "concurrency=50", "concurrency=10")

    assert run(BULK, rows) == 0
    assert crm.contacts == rows
    assert 1 < max(map(len, crm.requests)) <= 10


@both_scripts
def test_rate_limit_admits_one_row_with_both_of_its_requests(crm, script):
    edit(script, OPEN, f'{OPEN}, rate_limits={{"crm": 1 / 3600}}')
    edit(script, "intents=pushes,", "intents=pushes, timeout=1,")

    while not crm.requests:  # On a busy machine, the timeout can pass before the first attempt.
        assert run(script, MANY) == 75

    assert [len(each) for each in (*crm.lookups, *crm.requests)] == [1, 1]


def test_longer_window_throttles_batches_without_splitting_them(crm):
    edit("batcher.py", "WINDOW_SECONDS = 0.1", "WINDOW_SECONDS = 0.5")
    edit(BULK, "concurrency=50", "concurrency=4")
    started = time.monotonic()

    assert run(BULK, MANY) == 0

    # A slow machine only makes this easier to meet.
    assert len(crm.lookups) + len(crm.requests) <= (time.monotonic() - started) * 2 / 0.5
    assert max(map(len, crm.requests)) > 1


@pytest.mark.parametrize("share", [0, 0.5, 1], ids=["none", "half", "all"])
def test_failed_bulk_request_only_repeats_the_rows_that_did_not_arrive(crm, share):
    shorten_grace(BULK)
    arrived = {}

    def apply_some(changes):
        arrived.update(list(changes.items())[: int(len(changes) * share)])
        crm.apply(arrived)

    crm.faults.append(apply_some)

    assert run(BULK, MANY) == 0
    assert sorted(crm.applied) == sorted(MANY.items())
    assert {ref for changes in crm.requests[1:] for ref in changes} == MANY.keys() - arrived.keys()


def test_failed_bulk_request_without_a_lookup_leaves_its_rows_uncertain(crm, capsys):
    shorten_grace(BULK)
    edit(BULK, "reconcile=partial(check, row),", "")
    crm.faults.append(crm.apply)

    assert run(BULK, MANY) == 1
    assert ["uncertain" in line for line in capsys.readouterr().out.splitlines()] == [True] * len(crm.requests[0])
