"""Version 1.x keeps what docs/reference/compatibility.md names, as stable_api.txt lists it.

After an addition, run `python -m tests.support.stable_api`. A line of that file must never disappear, and may change
only to gain an optional parameter that moves no positional one, or a last column of a view.
"""

import ast
import inspect
import pkgutil
import re
from collections.abc import Iterator

import pytest

import journal
import journal.admin
import journal.store
import journal.testing
from journal import errors, values
from tests.conftest import ROOT
from tests.integration.docs.pages import read_blocks
from tests.support import stable_api
from tests.support.postgres import sql

STORED = stable_api.STORED.read_text(encoding="utf-8").splitlines()
STABLE = {re.split(r"[( ]", line)[0] for line in STORED if line.startswith("journal.")}
"""The full names of the stable functions, classes and members."""


def last_part(name: str) -> str:
    return name.rpartition(".")[2]


def names_in_the_table() -> set[str]:
    """Return the last part of each name that the table of stable names promises, without its exceptions."""
    page = (ROOT / "docs/reference/compatibility.md").read_text(encoding="utf-8")
    section = page.split("## Stable names\n")[1].split("\n#")[0]
    cells = [" ".join(line.split("|")[1:3]) for line in section.splitlines() if line.startswith("|")]
    return {last_part(name) for name in re.findall(r"`([\w. ]+)`", " ".join(cells))}


def provisional_attributes() -> set[str]:
    """Return the names of the library's public members, except those that are stable in some class."""
    modules = (journal, journal.admin, journal.store, journal.testing, errors, values)
    classes = {cls for module in modules for _, cls in inspect.getmembers(module, inspect.isclass)}
    members = {member for cls in classes for member in stable_api.public_members(cls)}
    members.remove("get")  # This is usually a dict's. A program that calls `Saga.get` also has to name `Saga`.
    return members - {last_part(name) for name in STABLE}


def is_module(name: str) -> bool:
    return inspect.ismodule(pkgutil.resolve_name(name))


def unstable_uses(source: str) -> Iterator[str]:
    """Yield the provisional names in a program. If the type of an object is unknown, go by its attribute's name."""
    imported: dict[str, str] = {"j.admin": "journal.admin.Admin", "j.store": "journal.store.StoreAdmin"}
    used: list[str] = []
    for node in ast.walk(ast.parse(source)):  # This reaches the imports before the code that is nested deeper.
        match node:
            case ast.Import():
                imported |= {each.asname or each.name: each.name for each in node.names}
            case ast.ImportFrom():
                imported |= {each.asname or each.name: f"{node.module}.{each.name}" for each in node.names}
            case ast.Attribute() if ast.unparse(node.value) in imported:
                used.append(f"{imported[ast.unparse(node.value)]}.{node.attr}")
            case ast.Attribute() if node.attr in provisional_attributes():
                yield node.attr
            case ast.keyword(arg=str(name)) if name in stable_api.PROVISIONAL_PARAMETERS:
                yield name
            case ast.keyword(arg="reconcile", value=ast.Constant("repeat")):
                yield "repeat"
    for name in [*used, *(name for alias, name in imported.items() if not alias.startswith("j."))]:
        is_ours = name.partition(".")[0] in {"journal", "recovery"}
        if is_ours and name not in STABLE and not (name.startswith("journal") and is_module(name)):
            yield last_part(name)


def test_api_equals_the_stored_list() -> None:
    assert stable_api.describe() == STORED


def test_table_of_stable_names_promises_only_names_in_the_stored_list() -> None:
    others = {line.split("(")[0].removeprefix("command journal ") for line in STORED if not line.startswith("journal.")}
    stored = {last_part(name) for name in STABLE} | others | {name.rpartition(" ")[2] for name in others}
    modules = {"errors", "contrib", "testing"}

    assert names_in_the_table() - stored == modules


def test_table_of_stable_names_has_every_name_that_was_chosen_for_the_stored_list() -> None:
    objects = stable_api.FUNCTIONS_AND_TYPES + stable_api.CONSTRUCTED + stable_api.RECEIVED
    members = [*stable_api.PARTLY_STABLE.values(), *stable_api.MORE_ERROR_ATTRIBUTES.values()]
    chosen = {last_part(name).removesuffix("_async") for name in objects}
    chosen.update(name for name in " ".join([*members, stable_api.ERROR_ATTRIBUTES]).split() if name[0] != "_")
    chosen.update(stable_api.COMMANDS, stable_api.LOG_EVENTS, stable_api.LOG_FIELDS)
    chosen.update(stable_api.METRICS, stable_api.VIEWS)

    assert chosen - names_in_the_table() == set()


def test_stable_log_fields_are_documented() -> None:
    page = (ROOT / "docs/reference/observability.md").read_text(encoding="utf-8")

    assert [name for name in stable_api.LOG_FIELDS if f"`{name}`" not in page] == []


def test_journal_exports_at_most_45_names() -> None:
    assert len(journal.__all__) <= 45


def test_library_has_the_name_of_each_documented_log_event_and_span() -> None:
    source = "".join(path.read_text(encoding="utf-8") for path in (ROOT / "journal").rglob("*.py"))
    names = stable_api.reference_names("Log events") + stable_api.reference_names("OpenTelemetry")

    assert [name for name in names if f'"{name}"' not in source] == []


def test_views_have_the_documented_columns(postgres_url: str) -> None:
    journal.open(postgres_url, create=True).close()
    query = """
        SELECT table_name::text, array_agg(column_name::text ORDER BY ordinal_position)
        FROM information_schema.columns WHERE table_schema = current_schema() GROUP BY table_name
    """
    columns = dict(sql(postgres_url, query))
    documented = stable_api.reference_views()

    assert {view: columns[view] for view in documented} == documented


def test_readme_only_uses_provisional_names_for_the_saga_and_the_list() -> None:
    blocks = [block for block in read_blocks(ROOT / "README.md") if block.language == "python"]

    assert {block.title: set(unstable_uses(block.text)) for block in blocks} == {
        "shop.py": set(),
        "web.py": set(),
        "saga.py": {"Saga", "SagaState", "Step", "Undo", "id", "reducer", "status"},
        "payouts.py": {"Row", "run_rows", "exit_status", "id"},
    }


@pytest.mark.parametrize(
    "program, name",
    [
        ("import journal; journal.restore('backup', 'shop')", "restore"),
        ("from journal.testing import fake_attempt", "fake_attempt"),
        ("from journal import testing; testing.fake_attempt()", "fake_attempt"),
        ("from recovery import Intent", "Intent"),
        ("j.admin.status()", "status"),
        ("j.store.reset('order-7')", "reset"),
        ("j.append('order-7', 1, op_id='1', replica='a')", "replica"),
        ("Intent(key, charge, reconcile='repeat')", "repeat"),
        ("print(error.advice)", "advice"),
    ],
)
def test_check_of_the_readme_finds_each_kind_of_provisional_name(program: str, name: str) -> None:
    assert list(unstable_uses(program)) == [name]
