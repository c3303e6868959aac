"""Version 1.x keeps what docs/reference/guarantees.md names, as stable_api.txt lists it.

After an addition, run `python -m tests.support.stable_api`. A line of that file must never disappear, and may change
only to gain an optional parameter that moves no positional one, or a last column of a view. Only a release candidate
may still change a name.
"""

import ast
import re

import journal
from tests.conftest import ROOT
from tests.integration.docs.pages import read_blocks
from tests.support import stable_api
from tests.support.postgres import sql


def guarantees_section(heading: str) -> str:
    text = (ROOT / "docs/reference/guarantees.md").read_text(encoding="utf-8")
    return text.split(f"# {heading}\n")[1].split("\n#")[0]


def provisional_names() -> set[str]:
    return set(re.findall(r"`(?:\w+\.)?(\w+)`", guarantees_section("What is provisional")))


def kept_names() -> tuple[set[str], set[str]]:
    """Return the names in the two lists of the guarantees: the exported ones, and the others."""
    section = guarantees_section("What version 1.x keeps")
    exported, others = [part for part in section.split("\n\n") if part.startswith("- ")]
    return set(re.findall(r"`(\w+)`", exported)), set(re.findall(r"`(\w+)`", others))


def imported_names(source: str) -> set[str]:
    """Return the names that a program imports from the library."""
    imported: set[str] = set()
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.ImportFrom(module=str(module)) if module.partition(".")[0] in {"journal", "recovery"}:
                imported.update(alias.name for alias in node.names)
    return imported


def test_api_equals_the_stored_list() -> None:
    assert stable_api.describe() == stable_api.STORED.read_text(encoding="utf-8").splitlines()


def test_guarantees_name_every_export() -> None:
    exported, _ = kept_names()

    assert exported <= set(journal.__all__)
    assert set(journal.__all__) - exported <= provisional_names()


def test_journal_exports_at_most_43_names() -> None:
    assert len(journal.__all__) <= 43


def test_library_has_the_name_of_each_documented_log_event_and_span() -> None:
    source = "".join(path.read_text(encoding="utf-8") for path in (ROOT / "journal").rglob("*.py"))
    names = stable_api.reference_names("Log events") + stable_api.reference_names("OpenTelemetry")

    assert [name for name in names if f'"{name}"' not in source] == []


def test_views_have_the_documented_columns(postgres_url: str) -> None:
    journal.open(postgres_url).close()
    query = """
        SELECT table_name::text, array_agg(column_name::text ORDER BY ordinal_position)
        FROM information_schema.columns WHERE table_schema = current_schema() GROUP BY table_name
    """
    columns = dict(sql(postgres_url, query))
    documented = stable_api.reference_views()

    assert {view: columns[view] for view in documented} == documented


def test_readme_and_ticket_service_import_only_names_that_the_guarantees_list() -> None:
    sources = [block.text for block in read_blocks(ROOT / "README.md") if block.language == "python"]
    sources += [path.read_text(encoding="utf-8") for path in (ROOT / "docs/examples/tickets").glob("*.py")]
    imported = {name for source in sources for name in imported_names(source)}
    exported, others = kept_names()

    assert "FakeProvider" in imported
    assert imported <= exported | others | provisional_names()
