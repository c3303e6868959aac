"""Finding streams and events with `journal log` and `journal show`."""

from datetime import timedelta
from pathlib import Path

import pytest

import journal
from tests.support.cli import printed_command, run, run_json
from tests.support.tenants import ExpiredError, Tenants


def test_log_prints_the_latest_events_of_a_stream(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j:
        for number in range(6):
            j.append("bob" if number % 2 else "ann", number, op_id=str(number), metadata={"via": "web"})
    expected = run_json("log", tmp_path)[2::2]
    assert run_json("log", tmp_path, "--stream", "ann", "--last", 2) == expected
    with journal.open(tmp_path) as j:
        j.store.compact("ann", through=1)
    assert run_json("log", tmp_path, "--stream", "ann", "--last", 9) == expected
    assert run_json("log", tmp_path, "--stream", "ann") == expected
    assert "no stream has the name" in run("log", tmp_path, "--stream", "eve").output
    assert "Add --stream" in run("log", tmp_path, "--last", 1).output


@pytest.mark.slow
@pytest.mark.postgres
def test_log_follows_one_stream(postgres_url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    wait, arrivals = journal.Journal._wait, ["ann", "bob"]

    def append_while_waiting(self: journal.Journal, after: int) -> int:
        assert j.append(arrivals.pop(), 0, op_id="new").position == after + 1
        return wait(self, after)

    monkeypatch.setattr(journal.Journal, "_wait", append_while_waiting)
    monkeypatch.setattr("journal._base.support.signals.exit_on_broken_pipe", lambda: None)
    with journal.open(postgres_url, create=True) as j:
        j.append_all("ann", [("a", 1), ("b", 2)])
        printed = run_json("log", postgres_url, "--stream", "ann", "--last", 1, "--follow", "--limit", 2)
    assert [each["position"] for each in printed] == [2, 4]


def test_show_names_the_stream_of_each_event(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j:
        j.append("ann", -5, op_id="t1")
        j.append("bob", 5, op_id="t1")
    first, second = run("show", tmp_path, "t1").output.splitlines()
    assert 'stream "ann"' in first
    assert 'stream "bob"' in second


def test_resend_after_a_cancellation_needs_out_of_order(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j:
        tenants = Tenants(j)
        tenants.errors["ann-order"] = ExpiredError()
        tenants.append("ann-order", "ann-cancel")
        tenants.recover()
    resend = ["retry", tmp_path, "hooks", "--stream=ann", "--resend", "--reason=fixed"]

    stopped = run(*resend)
    allowed = run(*resend, "--out-of-order")

    assert (stopped.exit_code, stopped.stdout) == (1, "queued 0 of 1 event\n")
    assert "--out-of-order" in stopped.stderr
    assert (allowed.exit_code, allowed.stdout) == (0, "queued 1 of 1 event\n")


def test_show_prints_the_latest_events_of_a_stream(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j:
        j.append_all("ann", [(f"order-{number}", number) for number in range(25)])
        j.store.compact("bob", j.append("bob", 0, op_id="compacted").position)

    shown = run("show", tmp_path, "ann")

    assert shown.exit_code == 0
    assert "order-24" in shown.stdout
    assert len(run_json(*printed_command(shown.stdout, "log"))) == 25
    assert [each["data"] for each in run_json("show", tmp_path, "ann")[0]["events"]] == list(range(5, 25))
    assert run_json("show", tmp_path, "bob") == [{"events": []}]
    assert run("show", tmp_path, "eve").exit_code == 1


def test_json_has_times_in_rfc_3339(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True, clock=lambda: 1_700_000_000_123_456_789) as j:
        j.append("ann", 1, op_id="1")
        j.schedule("ann", 2, op_id="2", after=timedelta(days=36_500))
        j.run_effect("mail", lambda: "sent")

    timers, events = run_json("show", tmp_path, "ann")
    (effect,) = run_json("show", tmp_path, "mail")
    first_entry, *_ = run_json("log", tmp_path)

    times = {events["events"][0]["at"], effect["record"]["first_at"], effect["history"][0]["at"], first_entry["at"]}
    assert times == {"2023-11-14T22:13:20.123456Z"}
    assert timers["timers"][0]["at"] == "2123-10-21T22:13:20.123456Z"


def test_owners_have_times_in_utc_whatever_the_zone_of_the_session(
    postgres_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PGTZ", "Asia/Tokyo")
    with journal.open(postgres_url, create=True):
        (owner,) = run_json("store", "owners", postgres_url)

    assert owner["opened_at"].endswith("Z")
    assert owner["last_seen_at"].endswith("Z")
