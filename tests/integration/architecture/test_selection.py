"""The test selection and skip policy of tests/conftest.py."""

import re
import shutil
import subprocess
import sys
from itertools import product
from pathlib import Path

import pytest

from tests.conftest import ROOT

SPEEDS = """
import pytest
def test_fast(): pass
@pytest.mark.slow
def test_slow(): pass
@pytest.mark.slow(nightly=True)
def test_nightly(): pass
"""

STORES = """
import pytest
@pytest.mark.parametrize("store", ["lmdb", "postgres"])
@pytest.mark.parametrize("case", ["a", "b"])
def test_case(case, store): pass
"""

SKIPS = """
import pytest
@pytest.mark.skip(reason="later")
def test_mark(): pass
def test_call(): pytest.skip("later")
@pytest.mark.needs("root")
def test_allowed(): pytest.skip("not root")
"""


def run_pytest(root: Path, modules: dict[str, str], *arguments: str) -> str:
    """Run `modules` with this project's pytest configuration and return the output."""
    for name, source in modules.items():
        path = root / "tests" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(source)
    shutil.copy(ROOT / "pyproject.toml", root)
    shutil.copy(ROOT / "tests" / "conftest.py", root / "tests")
    shutil.copy(ROOT / "tests" / "__init__.py", root / "tests")
    shutil.copytree(ROOT / "tests" / "support", root / "tests" / "support")
    command = [sys.executable, "-m", "pytest", "-n0", "-rA", *arguments]
    return subprocess.run(command, cwd=root, stdout=subprocess.PIPE, text=True, check=False).stdout


@pytest.mark.parametrize(
    "arguments, expected",
    [
        (["-n1"], {"fast"}),
        (["-m", "slow"], {"slow"}),
        (["tests"], {"fast", "slow", "fault"}),
        (["tests", "-m", "slow"], {"slow", "fault"}),
        (["--all"], {"fast", "slow", "nightly", "fault"}),
        (["-n1", "tests/unit/test_a.py::test_nightly"], {"nightly"}),
    ],
)
@pytest.mark.slow(nightly=True)
def test_arguments_select_tests(tmp_path: Path, arguments: list[str], expected: set[str]) -> None:
    modules = {"unit/test_a.py": SPEEDS, "faults/test_b.py": "def test_fault(): pass"}

    output = run_pytest(tmp_path, modules, *arguments)

    assert set(re.findall(r"PASSED \S+::test_(\w+)", output)) == expected, output


@pytest.mark.slow(nightly=True)
def test_each_case_runs_on_one_store_in_ci_and_on_the_other_nightly(tmp_path: Path) -> None:
    def passed(directory: str, *arguments: str) -> set[tuple[str, str]]:
        output = run_pytest(tmp_path / directory, {"integration/cli/test_a.py": STORES}, *arguments)
        return set(re.findall(r"PASSED \S+::test_case\[(\w+)-(\w+)\]", output))

    in_ci = passed("ci", "tests", "-m", "slow")
    nightly = passed("nightly", "--all", "-m", "slow(nightly=True)")

    assert in_ci in ({("a", "lmdb"), ("b", "postgres")}, {("a", "postgres"), ("b", "lmdb")})
    assert nightly == set(product("ab", ["lmdb", "postgres"])) - in_ci


def collect(*arguments: str) -> list[str]:
    """Return the IDs of this project's tests that `arguments` select."""
    command = [sys.executable, "-m", "pytest", "--collect-only", "--verbosity=-1", "-pno:cacheprovider", *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return [line for line in done.stdout.splitlines() if line.startswith("tests/") and "::" in line]


@pytest.mark.slow(nightly=True)
@pytest.mark.timeout(900)
@pytest.mark.usefixtures("postgres_server")  # Without a server, the PostgreSQL cases are deselected.
def test_printed_id_selects_its_test_without_any_option() -> None:
    """Takes one case of each file, API and store. A new process also exposes IDs that depend on hashes or addresses."""
    cases = {(case.partition("::")[0], "async" in case, "postgres" in case): case for case in collect("--all")}
    assert ("tests/contract/test_values.py", True, True) in cases

    assert set(collect(*cases.values())) >= set(cases.values())


def test_skip_without_needs_mark_fails(tmp_path: Path) -> None:
    modules = {"unit/test_a.py": SKIPS, "unit/test_b.py": "import pytest\npytest.importorskip('missing')"}

    assert "1 failed, 1 skipped, 2 errors" in run_pytest(tmp_path, modules, "--continue-on-collection-errors")
