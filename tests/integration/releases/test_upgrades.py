"""Work that a release has started continues after an upgrade. README.md describes the fixtures."""

import contextlib
import json
import shutil
from collections import Counter
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import App
from journal.admin import Admin
from journal.errors import EffectPrunedError
from journal.testing import ManualClock
from tests.integration.releases.edits import EDITS
from tests.support import cli
from tests.support.releases import RELEASES, STORES, Fixture, checksum, run_program

CHECKSUMS = {
    "v0.4": "a34911f6bd1ed90c8bc4ff25f69369b812cdc5079aec396787c00f83129f4bc0",
    "v0.5": "74e12f29df03c1443f76cba9b4e8a8d05dcef0a6eaa5ae04664aed63ce7293ae",
    "v0.6": "3f1a66936356f3ea27c3bb0264be742ed38a503d57881cd03ec9203b07cefd83",
    "v0.7": "751061e95cc3b29ec60ce8679b7bbae57ea2f346926a7abee8e0d5ae65ba2f5f",
}

FIXTURES = [
    pytest.param(
        Fixture(release, directory.name, store),
        id=f"{release}-{directory.name}-{store}",
        marks=getattr(pytest.mark, store),
    )
    for release in CHECKSUMS
    for store in STORES
    for directory in sorted((RELEASES / release / store).glob("*/"))
]


def edited_program(release: str, directory: Path) -> Path:
    shutil.copytree(RELEASES / release / "program", directory)
    for edit in EDITS.get(release, []):
        source = (directory / edit.file).read_text()
        assert source.count(edit.old) == 1, edit
        (directory / edit.file).write_text(source.replace(edit.old, edit.new))
    return directory


def requests_in(record: bytes) -> list[Any]:
    return [json.loads(line) for line in sorted(record.splitlines())]


def run_command(*arguments: str) -> None:
    result = cli.run(*arguments)
    assert result.exit_code == 0, result.output


@pytest.mark.parametrize("fixture", FIXTURES)
def test_migrated_journal_finishes_as_it_does_without_an_upgrade(
    fixture: Fixture, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    location = str(tmp_path / "data") if fixture.store == "lmdb" else request.getfixturevalue("postgres_url")
    fixture.load(location, tmp_path)

    if fixture.name != "backup":  # The restore has migrated it.
        run_command("store", "migrate", location)
    run_command("store", "verify", location)
    run_program(edited_program(fixture.release, tmp_path / "program"), "finish", fixture.name, location, tmp_path)

    requests = requests_in((tmp_path / "provider.jsonl").read_bytes())
    counts = Counter(each["what"] for each in requests if each["outcome"] == "done")
    assert [what for what, count in counts.items() if count > 1] == []
    old_keys = {each["what"]: each.get("idempotency_key") for each in requests_in(fixture.read("provider.jsonl"))}
    for each in requests:
        if each["what"] in old_keys:
            assert each.get("idempotency_key") == old_keys[each["what"]], each
    assert requests == requests_in(fixture.read("provider-finished.jsonl"))

    report = json.loads((tmp_path / "report.json").read_text())
    jobs = report["after"]["jobs"]
    assert {name: job for name, job in jobs.items() if job["status"] not in ("completed", "failed", "cancelled")} == {}
    for part, expected in fixture.report().items():
        assert report[part] == expected
    run_command("store", "verify", location)


@pytest.mark.lmdb
def test_nested_call_of_version_0_4_is_erased_and_expires_like_a_direct_call(tmp_path: Path) -> None:
    location, what = str(tmp_path / "data"), "tool 0 of refund close. "
    Fixture("v0.4", "agent", "lmdb").load(location, tmp_path)
    run_command("store", "migrate", location)
    clock = ManualClock()
    with contextlib.closing(App(location, clock=clock, retention=timedelta(days=1))) as app:

        @app.effect(once_per=lambda what: what)
        def pay_back(what: str) -> str:
            return "paid again"

        assert Admin(app.journal).erase_effect(("pay_back", what), actor="ann", reason="request") > 0
        clock.advance(timedelta(days=2))
        app.recover()
        assert ("pay_back", what) not in [effect.key for effect in app.journal.effects()]
        with pytest.raises(EffectPrunedError):
            pay_back(what)
    run_command("store", "verify", location)


@pytest.mark.parametrize("store", [pytest.param(store, marks=getattr(pytest.mark, store)) for store in STORES])
@pytest.mark.parametrize(
    "name, has_gap, warns",
    [("backup", True, False), ("restored", True, False), ("unconfirmed", True, True), ("confirmed", False, True)],
)
def test_restore_of_version_0_4_gets_a_gap_or_a_warning(
    *, store: str, name: str, has_gap: bool, warns: bool, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    location = str(tmp_path / "data") if store == "lmdb" else request.getfixturevalue("postgres_url")
    fixture = Fixture("v0.4", name, store)
    fixture.load(location, tmp_path)
    backup_head = fixture.report()["result"]["backup_head"]

    output = cli.run("store", "migrate", location).output

    assert (f"set it back to {backup_head}" in output) == warns
    with journal.open(location) as j:
        gaps = [entry.fields["backup_head"] for entry in j.log() if entry.kind == "gap"]
    assert gaps == ([backup_head] if has_gap else [])


@pytest.mark.lmdb
def test_restore_of_version_0_5_gets_no_warning(tmp_path: Path) -> None:
    location = str(tmp_path / "data")
    Fixture("v0.5", "confirmed", "lmdb").load(location, tmp_path)

    assert cli.run("store", "migrate", location).output == f"{location} was migrated from format 6 to format 7\n"


def test_fixtures_are_unchanged() -> None:
    """If this fails, restore the files. A change to a program belongs in edits.py."""
    assert {directory.name: checksum(directory.name) for directory in RELEASES.glob("v*")} == CHECKSUMS


# The first test checks that the migrated journals match these reports.


@pytest.mark.parametrize("store", STORES)
def test_version_0_4_left_jobs_in_every_state(store: str) -> None:
    jobs: dict[str, Any] = {}
    for name in ("jobs", "unconfirmed", "agent"):
        jobs |= Fixture("v0.4", name, store).report()["before"]["jobs"]
    states = {name: (job["status"], job["reason"]) for name, job in jobs.items()}
    expected = {
        "call/mail pending": ("pending", None),
        "limited/limited 2": ("pending", "limit"),
        "call/mail killed-before": ("running", "abandoned"),
        "call/mail killed-after": ("running", "abandoned"),
        "sleeper/sleeper": ("waiting", "sleep"),
        "waiter/message": ("waiting", "message"),
        "parent/all": ("waiting", "job"),
        "call/mail delayed": ("waiting", "delay"),
        "call/exclusive 2": ("waiting", "limit"),
        "call/paused 1": ("waiting", "paused"),
        "call/mail refused": ("waiting", "retry"),
        "call/eager request-lost": ("waiting", "grace"),
        "call/welcome killed-after": ("waiting", "in-flight"),
        "order/blocked": ("waiting", "restored"),
        "trouble/storage-error": ("waiting", "storage-error"),
        "call/blind response-lost": ("parked", "uncertain"),
        "call/single refused": ("parked", "retries-exhausted"),
        "call/declined 1": ("parked", "error"),
        "trouble/conflict": ("parked", "conflict"),
        "invalid/invalid": ("parked", "invalid-operation"),
        "trouble/code-changed": ("parked", "code-changed"),
        "trouble/diverged": ("parked", "diverged"),
        "call/mail completed": ("completed", None),
        "trouble/failed": ("failed", None),
        "waiter/victim": ("cancelled", "not needed"),
        # After a nested call:
        "nested/plain": ("waiting", "message"),
        "nested/once-per": ("waiting", "message"),
        "nested/limit": ("waiting", "message"),
        # A schedule:
        "regular/2026-01-01T12:00:00Z": ("waiting", "sleep"),
        # An agent:
        "answer/interrupted": ("running", "abandoned"),
        "answer/nested": ("waiting", "message"),
    }

    assert {name: states[name] for name in expected} == expected
    for name in ("trip/killed-after", "tour/killed-after"):
        assert (jobs[name]["status"], jobs[name]["is_cancelling"]) == ("running", True)


@pytest.mark.parametrize("store", STORES)
def test_version_0_4_left_snapshots_compacted_streams_cursors_and_unfinished_effects(store: str) -> None:
    report = Fixture("v0.4", "events", store).report()
    seen = report["result"]

    assert set(report["before"]["effects"].values()) == {"intent", "accepted", "failed", "uncertain"}
    assert seen["events_after_snapshot"] == 3
    assert seen["read_compacted"] == "CompactedCursorError"
    assert seen["cursors"]["all streams"] == seen["cursors"]["one stream"] > 0
    assert seen["passed_effects_run"] == 2


@pytest.mark.parametrize("name, waiting, refused", [("jobs", 2, 0), ("events", 1, 1), ("backup", 1, 0)])
def test_version_0_4_left_outbox_entries(name: str, waiting: int, refused: int) -> None:
    assert Fixture("v0.4", name, "postgres").report()["before"]["outbox"] == [waiting, refused]


@pytest.mark.parametrize("store", STORES)
def test_version_0_5_left_consumers_published_values_and_held_slots(store: str) -> None:
    seen = Fixture("v0.5", "consumers", store).report()["result"]
    progress = Fixture("v0.5", "progress", store).report()
    reasons = {name: job["reason"] for name, job in progress["before"]["jobs"].items()}

    assert {name for name, (_, is_stuck) in seen["cursors"].items() if is_stuck} == {"stuck", "lost model"}
    assert (seen["read_lost"], seen["read_compacted"]) == ("InvalidCursorError", "CompactedCursorError")
    assert (seen["blind"], seen["passed"], seen["events_after_snapshot"]) == ("uncertain", 1, 1)
    assert seen["balances"] == {"ann": 84, "bob": 15, "closed": 7}
    assert seen["streams"] == ["ann", "bob", "closed"]
    assert reasons["export/killed-after"] == "abandoned"
    assert reasons["export/in line"] == "limit"
    assert reasons["trip/unlisted"] == "code-changed"
    assert progress["result"]["export/sleeping"]["status"] == ["started", {"uploaded": "sleeping"}, "done"]


@pytest.mark.parametrize("store", STORES)
def test_version_0_6_left_commands_reactions_and_a_read_model(store: str) -> None:
    report = Fixture("v0.6", "service", store).report()
    before, after, seen = report["before"]["jobs"], report["after"]["jobs"], report["result"]
    refused = "fulfil/order-sold out/1/request sold out"

    assert (before[refused]["reason"], after[refused]["result"]) == ("sleep", "only 7 left")
    assert "fulfil/order-backlog 1/1/request backlog 1" in after.keys() - before.keys()
    assert (seen["repeated"], seen["other_arguments"]) == ([True, True], "IdentityConflictError")
    assert (seen["imported_again"], seen["states"]["order-old"]) == (0, ["Order.Created"])
    assert (seen["events_after_snapshot"], seen["findings"]) == (1, [])
    assert dict(seen["sales"]).items() >= {"order-completed": 1, "order-backlog 1": 0}.items()
    assert seen["held"] == (2 if store == "postgres" else 0)
    assert "order-of eve" not in seen["states"]


@pytest.mark.parametrize("store", STORES)
def test_version_0_6_left_skipped_events_repeated_calls_and_logged_effects(store: str) -> None:
    skips, turns, window = (Fixture("v0.6", name, store).report()["result"] for name in ("skips", "turns", "window"))
    reasons = {reason for reason, _ in window["uncertain"].values()}

    assert set(skips["skipped_before"].values()) == {"skip", "failed", "retry"}
    assert skips["skipped_after"] == {"listed": "skip"}
    assert turns["turns"] > 0
    assert reasons == {"result-lost", "arguments-changed", "found-after-restore"}


@pytest.mark.parametrize("store", STORES)
def test_version_0_7_left_shapes_handovers_and_cancelled_calls(store: str) -> None:
    shapes = Fixture("v0.7", "shapes", store).report()["result"]
    handover = Fixture("v0.7", "handover", store).report()
    before, after = handover["before"]["jobs"], handover["after"]["jobs"]
    party = Fixture("v0.7", "cancelled", store).report()["after"]["jobs"]["party/1"]

    assert (shapes["rename_is_refused"], shapes["rollback_is_refused"]) == (True, False)
    assert shapes["sales"] == [[1, True], [2, True], [3, False]]
    for name, result in {"bill/coupon": "charge 700", "bill/free": "charge 0", "approve/1": "later"}.items():
        assert (before[name]["status"], after[name]["result"]) == ("pending", result)
    assert (before["reopen/1"]["reason"], after["reopen/1"]["status"]) == ("code-changed", "completed")
    assert party["result"] == [2, 1, 3]


@pytest.mark.parametrize("store", STORES)
def test_version_0_7_left_held_calls_refusals_and_logged_outcomes(store: str) -> None:
    report = Fixture("v0.7", "held", store).report()
    reasons, jobs = report["result"], report["after"]["jobs"]

    assert reasons["fulfil/early"] == reasons["fulfil/late"] == "arguments-changed"
    assert reasons["pay/early"] == reasons["pay/late"] == reasons["pay/response-lost"] == "refused"
    assert jobs["travel/early"]["result"] == jobs["travel/late"]["result"] == "declined"
