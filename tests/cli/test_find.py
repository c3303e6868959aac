"""`journal effects --find` leads from a provider's reference to its effect."""

from collections.abc import Callable
from pathlib import Path
from uuid import UUID

import pytest

import journal
from journal._base.codec.keys import encode_key
from journal._base.format.tables import EFFECTS
from tests.support.cli import run, run_json
from tests.support.lmdb_files import flip, read_rows
from tests.support.stubs import Stub


@pytest.mark.usefixtures("small_pages")
@pytest.mark.slow
def test_effect_is_found_by_its_idempotency_key_or_whole_words_of_its_result(
    new_journal_location: Callable[[], str],
) -> None:
    location = new_journal_location()
    sent_keys = []

    def time_out() -> None:
        sent_keys.append(journal.current_attempt().idempotency_key)
        raise TimeoutError

    with journal.open(location, create=True) as j:
        for number in range(12):
            j.effect(("pay", number), run=Stub({"reference": f"TR-{number}", "bank": "Nord"}))
        j.effect("letter", run=Stub('Sent to\nJürgen "Joe" Groß'))
        with pytest.raises(journal.EffectUnresolvedError):
            j.effect("unanswered", run=time_out)

    def find(text: object, *options: object) -> list[object]:
        return [each["key"] for each in run_json("effects", location, "--find", text, *options)]

    assert find("TR-1") == find(" tr-1 ") == [["pay", 1]]
    assert find("TR-11") == [["pay", 11]]
    assert find('JÜRGEN "Joe"') == ["letter"]
    assert find(sent_keys[0]) == find(str(UUID(sent_keys[0])).upper()) == ["unanswered"]
    assert (len(find("Nord")), len(find("Nord", "--limit", 5))) == (12, 5)
    assert find("R-1") == find("rgen") == []


@pytest.mark.parametrize(
    "options, status, message",
    [(["TR-1"], 1, "no effect has 'TR-1'"), ([" "], 2, "--find needs"), (["a", "--uncertain"], 2, "only with")],
)
def test_search_without_a_result_explains_why(path: Path, options: list[str], status: int, message: str) -> None:
    result = run("effects", path, "--find", *options)

    assert (result.exit_code, result.stdout) == (status, "")
    assert message in result.stderr


def test_corrupt_effect_is_an_error_and_not_a_missing_one(path: Path) -> None:
    key = EFFECTS + encode_key(("mail", 1))
    flip(path, key + read_rows(path)[key], -1)

    result = run("effects", path, "--find", "message-1")

    assert result.exit_code == 2
    assert "corrupt" in result.stderr
