"""Each offer is taken and each outcome recorded, in each scene. The next run must do what the operator was told."""

import contextlib
import itertools
import shutil
import signal
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from journal._ops.locations import migrate
from tests.integration.situations import programs, promises
from tests.integration.situations.programs import RUNNERS, SCENES, SET_ASIDE, Program
from tests.support import cli  # noqa: F401 - makes each command faster
from tests.support.interpreter import Interpreter
from tests.support.programs import extract_library

ROOT = Path(__file__).resolve().parents[3]
EARLIER_RELEASE = "8f82f61c2"
"""The last commit that stores neither whether an effect needs an outcome, nor why a parked event had stopped."""
NIGHTLY = pytest.mark.slow(nightly=True)
FORKS = pytest.mark.not_on("win32", reason="the program runs in a forked process")


def each_case(quick, scenes=SCENES):
    """Parametrize a test with every scene that can be staged. Only the `quick` ones run on every change."""
    cases = []
    for case in itertools.product(scenes, RUNNERS, SET_ASIDE):
        name, *rest = case
        if SCENES[name].is_killed and rest != ["cron", "blocking"]:  # Nothing has run since.
            continue
        if SCENES[name].is_saga and "script" in rest:
            continue
        if name == "declined" and "blocking" not in rest:  # The cursor has passed its event.
            continue
        marks = [NIGHTLY] * (case not in quick) + [FORKS] * SCENES[name].is_killed
        cases.append(pytest.param(case, id="-".join(case).replace(" ", "-"), marks=marks))
    return pytest.mark.parametrize("case", cases)


@pytest.fixture
def open_program(case, new_journal_location, tmp_path, monkeypatch):
    """Return a function that lets `stage` write a new journal, and opens the program on it.

    A local journal is staged once, and then copied.
    """
    scene, numbers, saved = SCENES[case[0]], itertools.count(), tmp_path / "saved"

    def open_(stage: Callable[..., object]) -> contextlib.closing[Program]:
        location, folder = new_journal_location(), tmp_path / str(next(numbers))
        monkeypatch.setenv("JOURNAL_URL", location)  # The commands refer to it, so that they show no password.
        if saved.exists():
            shutil.copytree(saved / "journal", location, dirs_exist_ok=True)
            shutil.copytree(saved / "provider", folder)
        else:
            folder.mkdir()
            stage(*case, location, str(folder))
            if "://" not in location:
                shutil.copytree(location, saved / "journal")
                shutil.copytree(folder, saved / "provider")
        # Like any error in the code, a conflict only needs an operator once it has lasted for five minutes.
        return contextlib.closing(Program(scene, case[1], location, folder, minutes=6 if scene.release else 0))

    return open_


@contextlib.contextmanager
def staging_elsewhere(source: Path) -> Iterator[Callable[..., None]]:
    """Provide a function that stages a scene in another process, with the library in `source`."""

    def stage(name, runner, set_aside, location, folder):
        arguments = name, runner, set_aside, location, folder
        if SCENES[name].is_killed:
            assert process.evaluate(f"stage_in_child{arguments}") == -signal.SIGKILL
        else:
            process.run(f"stage{arguments}")
        migrate(location)

    with contextlib.closing(Interpreter(source)) as process:
        assert Path(process.evaluate("journal.__file__")).is_relative_to(source)
        process.run("from tests.integration.situations.programs import stage, stage_in_child")
        yield stage


def check_promises(new_program: Callable[[], contextlib.closing[Program]]) -> None:
    """Do nothing, take each offer and record each outcome, each time in a new journal."""
    with new_program() as program:
        remedies = promises.list_remedies(program)
    actions = {"do nothing": lambda _: ""}
    actions |= {f"resolve as {each}": partial(promises.resolve, outcome=each) for each in promises.OUTCOMES}
    actions |= {f"offer {index}, {each.action}": partial(take, index=index) for index, each in enumerate(remedies)}
    made, broken = [], []
    for name, act in actions.items():
        with new_program() as program:
            if (text := act(program)) is None:
                continue
            told = dict.fromkeys(promises.find_promises(f"{text}. {promises.read_verdict(program)}"))
            run = promises.run_again(program)
        made += told
        broken += [f"{name}: {words!r}, but {run}" for phrase, words in told if not promises.PROMISES[phrase](run)]

    assert not broken, "\n".join(broken)
    assert made


def take(program: Program, index: int) -> str:
    return promises.take(program, promises.list_remedies(program)[index])


QUICK = (
    ("uncertain", "cron", "blocking"),
    ("key like an undo", "cron", "blocking"),
    ("orphan", "cron", "parked"),
    ("changed while uncertain", "cron", "blocking"),
    ("changed after it was paid", "script", "blocking"),
    ("uncertain step beside other events", "cron", "blocking"),
    ("step killed in run", "cron", "blocking"),
    ("declined refund", "worker", "blocking"),
)


@each_case(QUICK)
def test_next_run_does_what_the_operator_was_told(case, open_program):
    with staging_elsewhere(ROOT) if SCENES[case[0]].is_killed else contextlib.nullcontext(programs.stage) as stage:
        check_promises(partial(open_program, stage))


@pytest.fixture(scope="module")
def stage_with_earlier_release(tmp_path_factory):
    source = extract_library(ROOT, EARLIER_RELEASE, tmp_path_factory.mktemp("release"))
    with staging_elsewhere(source) as stage:
        yield stage


QUICK_UPGRADES = (("uncertain step", "cron", "blocking"), ("orphan", "cron", "parked"))
EARLIER_SCENES = [name for name in SCENES if not name.startswith("declined refund")]
"""That release stored a decline like any other failure, so only the next attempt can tell them apart."""


@pytest.mark.needs("git history")
@each_case(QUICK_UPGRADES, EARLIER_SCENES)
def test_records_of_an_earlier_release_get_no_false_promise(open_program, stage_with_earlier_release):
    check_promises(partial(open_program, stage_with_earlier_release))
