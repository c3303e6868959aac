"""Log events and loggers."""

import json
import logging
import os
import subprocess
import sys
import textwrap
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Literal

import msgspec
import pytest
import structlog

import journal
from journal import Accepted, EffectUnresolvedError, Intent, Journal
from tests.support.journals import accept, leave_failed, leave_open, leave_uncertain
from tests.support.stubs import Boom, LogLine, RecordingLogger, Stub, unused

from .conftest import Facade


@pytest.fixture
def logger() -> RecordingLogger:
    return RecordingLogger()


@pytest.fixture
def logged_journal(open_journal: Callable[..., Journal], logger: RecordingLogger) -> Journal:
    j = open_journal(logger=logger)
    logger.lines.clear()
    return j


@pytest.mark.lmdb
def test_only_the_open_that_creates_a_journal_warns(
    open_journal: Callable[..., Journal], logger: RecordingLogger
) -> None:
    j = open_journal(logger=logger)
    j.close()
    open_journal(logger=logger)
    journal.open(":memory:", logger=logger).close()

    (line,) = logger.lines
    assert (line.level, line.event) == ("warning", "journal_created")
    assert line.values == {"journal_id": j.journal_id, "location": j.path}


def test_event_has_the_kind_of_its_record(logged_journal: Journal, logger: RecordingLogger) -> None:
    j = logged_journal
    j.append("s", 1, op_id="1")
    accept(j, "k")
    j.step("k", lambda: 1)
    j.store.compact("s", 1)
    j.store.reset("s")

    kinds = ["operation", "durability/effect", "durability/effect", "durability/step", "compaction", "reset"]
    assert [line.values["kind"] for line in logger.lines] == [entry.kind for entry in j.store.log()] == kinds


def test_append_is_logged(logged_journal: Journal, logger: RecordingLogger) -> None:
    c = logged_journal.append("s", 1, op_id="1")

    line = logger.only("operation_committed")
    assert (line.level, line.values["position"]) == ("info", c.position)
    assert line.values["journal_id"]


def test_each_new_operation_is_logged_once(logged_journal: Journal, logger: RecordingLogger) -> None:
    logged_journal.append_all("s", [("1", 1), ("2", 2)])
    logged_journal.append("s", 1, op_id="1")

    assert [line.values["position"] for line in logger.named("operation_committed")] == [1, 2]


def test_intent_and_outcome_are_logged(logged_journal: Journal, logger: RecordingLogger) -> None:
    accept(logged_journal, "k")

    intended, accepted = logger.only("effect_intended"), logger.only("effect_accepted")
    assert [line.level for line in (intended, accepted)] == ["info", "info"]
    assert [line.values["position"] for line in (intended, accepted)] == [1, 2]
    assert [line.values["key"] for line in (intended, accepted)] == ["k", "k"]
    assert intended.values["attempt"] == accepted.values["attempt"] == 1
    assert intended.values["journal_id"] == accepted.values["journal_id"]
    assert accepted.values["via"] == "run"
    assert accepted.values["elapsed_ms"] >= 0
    assert logger.lines.index(intended) < logger.lines.index(accepted)


def test_recovered_outcomes_log_elapsed_time(logged_journal: Journal, logger: RecordingLogger) -> None:
    logged_journal.append_all("s", [("1", 1), ("2", 2)])

    logged_journal.recover(
        0, intents=lambda c: [Intent((c.op_id, n), Stub("proof"), reconcile=unused()) for n in (1, 2)]
    )

    assert all(line.values["elapsed_ms"] >= 0 for line in logger.named("effect_accepted"))
    assert not any("elapsed_ms" in line.values for line in logger.named("effect_intended"))


def test_idempotent_effect_is_logged(logged_journal: Journal, logger: RecordingLogger) -> None:
    logged_journal.run_effect("k", lambda: 1)
    with pytest.raises(Boom):
        logged_journal.run_effect("f", Stub(Boom("boom")))

    assert [line.values["key"] for line in logger.named("effect_intended")] == ["k", "f"]
    assert logger.only("effect_accepted").values["position"] == 2
    assert (logger.only("effect_failed").level, logger.only("effect_failed").values["position"]) == ("warning", 4)


def test_reuse_is_logged_at_debug(logged_journal: Journal, logger: RecordingLogger) -> None:
    accept(logged_journal, "k")
    accept(logged_journal, "k")

    line = logger.only("effect_reused")
    assert (line.level, line.values["key"]) == ("debug", "k")


def test_failed_effect_is_logged(logged_journal: Journal, logger: RecordingLogger) -> None:
    leave_failed(logged_journal, "k")

    line = logger.only("effect_failed")
    assert (line.level, line.values["key"], line.values["position"]) == ("warning", "k", 2)


def test_unresolved_effect_is_logged(logged_journal: Journal, logger: RecordingLogger) -> None:
    leave_open(logged_journal, "k")
    with pytest.raises(EffectUnresolvedError):
        logged_journal.effect("k", run=unused(), reconcile=Stub(Boom("down")))

    lines = logger.named("effect_unresolved")
    assert [(line.level, line.values["key"]) for line in lines] == [("warning", "k")] * 2


def test_uncertain_effect_is_logged(logged_journal: Journal, logger: RecordingLogger) -> None:
    leave_uncertain(logged_journal, "k")

    line = logger.only("effect_uncertain")
    assert (line.level, line.values["key"], line.values["position"]) == ("warning", "k", logged_journal.head())


def test_reconciled_effect_is_logged(logged_journal: Journal, logger: RecordingLogger) -> None:
    leave_open(logged_journal, "k")
    logged_journal.effect("k", run=unused(), reconcile=Stub("m-1"))

    assert logger.only("effect_accepted").values["via"] == "reconcile"


def test_tuple_key_is_logged_as_its_json_array(logged_journal: Journal, logger: RecordingLogger) -> None:
    accept(logged_journal, ("a", 1))

    key = logger.only("effect_accepted").values["key"]
    assert (json.loads(key) if isinstance(key, str) else list(key)) == ["a", 1]


def test_completed_recovery_is_logged(logged_journal: Journal, logger: RecordingLogger) -> None:
    logged_journal.append("s", 1, op_id="1")
    logged_journal.recover(0, intents=lambda _: [Intent("k", Stub(1))])

    assert len(logger.named("recovery_settled")) == 1
    assert logger.named("recovery_stopped") == []


def test_stopped_recovery_logs_warning(logged_journal: Journal, logger: RecordingLogger) -> None:
    logged_journal.append("s", 1, op_id="1")
    logged_journal.recover(0, intents=lambda _: [Intent("k", Stub(Boom("boom")))])

    assert logger.only("recovery_stopped").level == "warning"


def test_recovery_logs_every_effect_record(logged_journal: Journal, logger: RecordingLogger) -> None:
    logged_journal.append_all("s", [("1", 1), ("2", 2)])
    logged_journal.recover(0, intents=lambda c: [Intent(("k", c.op_id), Stub(1), reconcile=unused())])

    assert [line.values["position"] for line in logger.named("effect_intended")] == [3, 5]
    assert [line.values["position"] for line in logger.named("effect_accepted")] == [4, 6]


def test_payloads_and_proofs_are_never_logged(logged_journal: Journal, logger: RecordingLogger) -> None:
    secret = "hunter2"
    logged_journal.append("s", {"card": secret}, op_id="1")
    accept(logged_journal, "k", {"proof": secret}, request={"body": secret})
    logged_journal.run_effect("r", lambda: secret, request=secret)
    logged_journal.step("st", lambda: secret)
    leave_open(logged_journal, "o")
    logged_journal.effect("o", run=unused(), reconcile=Stub(secret))
    accept(logged_journal, "k", request={"body": secret})
    logged_journal.recover(0, intents=lambda _: [Intent("k", unused(), reconcile=unused())])

    assert logger.lines
    assert [line for line in logger.lines if secret in repr(line)] == []


class StrictStruct(msgspec.Struct, forbid_unknown_fields=True):
    secret: str

    def __post_init__(self) -> None:
        raise ValueError(f"{self.secret} is too short")


INVALID_VALUES: dict[str, tuple[Any, Any]] = {
    "enum": ("hunter2", Literal["a"]),
    "key": ({"hunter2": (1,)}, None),
    "not encoded": ({"hunter2": object()}, None),
    "no field": ({"hunter2": 1}, StrictStruct),
    "own check": ({"secret": "hunter2"}, StrictStruct),
}


@pytest.mark.parametrize("name", INVALID_VALUES)
def test_rejected_values_are_not_logged_or_recorded(
    logged_journal: Journal, logger: RecordingLogger, name: str
) -> None:
    value, returns = INVALID_VALUES[name]

    invalid_calls: list[Callable[[], Any]] = [
        lambda: logged_journal.effect("e", run=lambda: value, reconcile=unused(), returns=returns),
        lambda: logged_journal.effect("e", run=unused(), reconcile=lambda: value, returns=returns),
        lambda: logged_journal.run_effect("r", lambda: value, returns=returns),
        lambda: logged_journal.effect(
            "n", run=lambda: logged_journal.step("s", lambda: value, returns=returns), reconcile=unused()
        ),
        lambda: logged_journal.effect(
            "a", run=lambda: logged_journal.append("s", (value,), op_id="1"), reconcile=unused()
        ),
    ]
    for rejected in invalid_calls:
        with pytest.raises(EffectUnresolvedError) as caught:
            rejected()
        assert caught.value.__cause__ is not None

    assert len(logger.named("effect_unresolved")) == len(invalid_calls)
    assert [line for line in logger.lines if "hunter2" in repr(line)] == []
    assert "hunter2" not in repr([logged_journal.store.history(key) for key in "erna"])
    assert "hunter2" not in repr(logged_journal.unfinished())


def test_logger_is_called_after_commit(open_journal: Callable[..., Journal], facade: Facade) -> None:
    """The logger can use the journal. On an event loop it can only read, because it cannot block."""
    handle: list[Journal] = []
    early: list[LogLine] = []
    appended: list[int] = []

    def on_line(line: LogLine) -> None:
        if not handle:
            return
        if line.values.get("position", 0) > handle[0].head():
            early.append(line)
        if line.event.startswith("effect_") and can_wait:
            appended.append(handle[0].append("log", line.event, op_id=str(handle[0].head())).position)

    logger = RecordingLogger(on_line)
    j = open_journal(logger=logger, wait_timeout=10)
    can_wait = not facade.is_async
    handle.append(j)
    accept(j, "k")
    leave_open(j, "o")
    leave_failed(j, "f")

    assert early == []
    assert len(appended) >= (6 if can_wait else 0)


def test_logger_is_called_on_calling_thread(logged_journal: Journal, logger: RecordingLogger, facade: Facade) -> None:
    accept(logged_journal, "k")
    logged_journal.append("s", 1, op_id="1")
    leave_open(logged_journal, "o")
    logged_journal.recover(0, intents=lambda _: [Intent("n", Stub(1), reconcile=unused())])

    assert {line.thread for line in logger.lines} == {facade.thread}


def fail(_: LogLine) -> None:
    raise OSError("log disk full")


def test_logger_exception_does_not_affect_calls(open_journal: Callable[..., Journal]) -> None:
    j = open_journal(logger=RecordingLogger(fail))
    run = Stub("m-1")

    assert j.append("s", 1, op_id="1").position == 1
    assert j.effect("k", run=run, reconcile=unused()) == Accepted("m-1", "run")
    assert j.effect("k", run=run, reconcile=unused()) == Accepted("m-1", "run")
    leave_open(j, "o")
    assert j.effect("o", run=unused(), reconcile=Stub("m-2")) == Accepted("m-2", "reconcile")
    leave_failed(j, "f")
    leave_uncertain(j, "u")
    assert j.run_effect("r", lambda: 1) == 1
    assert j.step("s", lambda: 2) == 2
    settled = j.recover(0, intents=lambda _: [Intent("n", run, reconcile=unused())])
    assert (settled, settled.stopped) == (1, None)
    stopped = j.recover(0, intents=lambda _: [Intent("bad", Stub(Boom("no")), reconcile=unused())])
    assert stopped.stopped is not None
    assert run.count == 2
    j.close()


def test_events_go_to_the_standard_logger_at_their_level(j: Journal, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG, logger="journal")

    accept(j, "k")
    accept(j, "k")
    leave_failed(j, "f")

    levels = {(record.levelno, name) for record in caplog.records for name in EVENTS if name in record.getMessage()}
    assert {record.name.split(".")[0] for record in caplog.records} == {"journal"}
    assert levels >= {
        (logging.INFO, "effect_intended"),
        (logging.INFO, "effect_accepted"),
        (logging.DEBUG, "effect_reused"),
        (logging.WARNING, "effect_failed"),
    }


EVENTS = ["effect_intended", "effect_accepted", "effect_reused", "effect_failed"]


def run_program(path: Path, body: str) -> subprocess.CompletedProcess[str]:
    """Run `body` in a subprocess that has an open journal `j` and no logging configuration."""
    root = Path(journal.__file__).parents[1]
    program = f"""
        import journal, logging
        from journal import EffectUnresolvedError
        with journal.open({str(path)!r}, create=True) as j:
{textwrap.indent(textwrap.dedent(body), " " * 12)}
    """
    return subprocess.run(
        [sys.executable, "-W", "error", "-c", textwrap.dedent(program)],
        capture_output=True,
        text=True,
        env={**os.environ, "PYTHONPATH": str(root)},
        check=True,
    )


@pytest.mark.slow
def test_success_prints_nothing_by_default(path: Path) -> None:
    journal.open(path, create=True).close()
    done = run_program(
        path,
        """
        j.append("s", 1, op_id="1")
        j.effect("k", run=lambda: 1, reconcile=lambda: None)
        j.effect("k", run=lambda: 1, reconcile=lambda: None)
        j.recover(0, intents=lambda c: [])
        """,
    )

    assert (done.stdout, done.stderr) == ("", "")


@pytest.mark.slow
def test_warnings_go_to_stderr_by_default(path: Path) -> None:
    done = run_program(
        path,
        """
        def run():
            raise OSError("boom")
        try:
            j.effect("the-key", run=run, reconcile=lambda: None)
        except EffectUnresolvedError:
            pass
        """,
    )

    assert done.stdout == ""
    assert "effect_unresolved" in done.stderr
    assert "the-key" in done.stderr


@pytest.mark.slow
def test_library_configures_no_logging(path: Path) -> None:
    done = run_program(
        path,
        """
        j.effect("k", run=lambda: 1, reconcile=lambda: None)
        print(logging.getLogger().handlers, logging.getLogger().level, logging.getLogger("journal").level)
        """,
    )

    assert done.stdout == f"[] {logging.WARNING} {logging.NOTSET}\n"


def test_standard_library_logger_is_supported(
    open_journal: Callable[..., Journal], caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, logger="mine")
    j = open_journal(logger=logging.getLogger("mine"))
    caplog.clear()

    accept(j, "k")

    assert [(record.name, record.getMessage().split()[0]) for record in caplog.records] == [
        ("mine", "effect_intended"),
        ("mine", "effect_accepted"),
    ]


def test_uninstantiated_logger_class_is_rejected(open_journal: Callable[..., Journal]) -> None:
    with pytest.raises(TypeError, match="logger"):
        open_journal(logger=RecordingLogger)


class AsyncLogger:
    async def debug(self, event: str, **fields: object) -> None:
        pass

    info = warning = error = debug


class StaticLogger:
    @staticmethod
    def debug(event: str, **fields: object) -> None:
        pass

    info = warning = error = debug


def test_logger_class_with_static_methods_is_accepted(open_journal: Callable[..., Journal]) -> None:
    open_journal(logger=StaticLogger).close()


@pytest.mark.parametrize("logger", [5, object(), print, logging, structlog.PrintLogger(), AsyncLogger()])
def test_logger_that_cannot_receive_events_is_rejected(open_journal: Callable[..., Journal], logger: Any) -> None:
    with pytest.raises(TypeError, match="logger"):
        open_journal(logger=logger)
    open_journal().close()


@pytest.mark.parametrize("error, attempts", [(Boom("timed out"), [2]), (journal.NotPerformed("refused"), [])])
def test_intent_that_runs_again_after_an_unknown_outcome_logs_a_warning(
    logged_journal: Journal, logger: RecordingLogger, error: Exception, attempts: list[int]
) -> None:
    send = Stub(error, "sent")
    logged_journal.append("orders", 7, op_id="7")
    for _ in range(2):
        logged_journal.recover(0, intents=lambda _: [Intent(key="mail", run=send, idempotent="forever")])

    lines = logger.named("effect_repeated")
    assert [(line.level, line.values["attempt"]) for line in lines] == [("warning", each) for each in attempts]


@pytest.fixture
def default_structlog() -> Iterator[None]:
    structlog.reset_defaults()
    yield
    structlog.reset_defaults()


@pytest.mark.lmdb
@pytest.mark.usefixtures("default_structlog")
def test_line_break_in_a_name_cannot_forge_a_line_of_the_default_renderer(
    open_journal: Callable[..., Journal], capsys: pytest.CaptureFixture[str]
) -> None:
    j = open_journal(logger=structlog.get_logger())

    j.append("a\nFORGED", 1, op_id="b\nFORGED", actor="c\rFORGED")

    (line,) = [line for line in capsys.readouterr().out.splitlines() if "FORGED" in line]
    assert "operation_committed" in line
    assert line.count("FORGED") == 3


@pytest.mark.usefixtures("default_structlog")
def test_first_write_warns_if_structlog_is_configured_but_not_passed(
    j: Journal, caplog: pytest.LogCaptureFixture
) -> None:
    structlog.configure()
    j.append("orders", 1, op_id="1")
    j.append("orders", 2, op_id="2")

    (message,) = caplog.messages
    assert message.startswith("logs_dropped")
    assert "logger=structlog.get_logger()" in message


def test_logger_that_raises_causes_one_warning_and_gets_the_lines_once_it_is_fixed(
    open_journal: Callable[..., Journal], caplog: pytest.LogCaptureFixture
) -> None:
    def add_tenant(_logger: Any, _level: str, line: Any) -> Any:
        return line | {"tenant": context["tenant"]}

    context: dict[str, str] = {}
    kept = structlog.testing.LogCapture()
    j = open_journal(logger=structlog.wrap_logger(None, [add_tenant, kept]))
    j.append("orders", 1, op_id="1")
    assert j.run_effect("mail", lambda: "sent") == "sent"
    context["tenant"] = "ann"
    j.append("orders", 2, op_id="2")

    (warning,) = caplog.records
    assert (warning.name, warning.levelname, warning.journal_id) == ("journal", "WARNING", j.journal_id)
    assert warning.message.startswith("logs_dropped")
    assert "the logger raised KeyError" in warning.message
    assert "tenant" not in warning.message
    assert [line["op_id"] for line in kept.entries] == ["2"]


@pytest.mark.lmdb
@pytest.mark.parametrize("name, value", [("disabled", True), ("filters", [lambda record: record.tenant])])
def test_warning_goes_to_the_root_logger_if_the_standard_one_cannot_write_it(
    open_journal: Callable[..., Journal],
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
    name: str,
    value: object,
) -> None:
    monkeypatch.setattr(logging.getLogger("journal"), name, value)

    open_journal(logger=RecordingLogger(lambda line: line.values["tenant"])).append("orders", 1, op_id="1")

    assert [(each.name, each.message.split()[0]) for each in caplog.records] == [("root", "logs_dropped")]


@pytest.mark.lmdb
def test_processor_that_drops_lines_on_purpose_causes_no_warning(
    open_journal: Callable[..., Journal], caplog: pytest.LogCaptureFixture
) -> None:
    def drop(*_: Any) -> Any:
        raise structlog.DropEvent

    open_journal(logger=structlog.wrap_logger(None, [drop])).append("orders", 1, op_id="1")

    assert caplog.records == []


LOGGING_SERVICE = """
import io, logging, logging.config
import journal, structlog

ALEMBIC_INI = '''
[loggers]
keys = root
[handlers]
keys = console
[formatters]
keys =
[logger_root]
level = WARNING
handlers = console
[handler_console]
class = StreamHandler
args = (sys.stderr,)
'''

def migrate(**options):
    logging.config.fileConfig(io.StringIO(ALEMBIC_INI), **options)

location, logger = "journal", None
{before}
with journal.open(location, create=True, logger=logger) as j:
    j.append("orders", 1, op_id="1")
    {later}
    j.append("orders", 2, op_id="2")
    j.append("orders", 3, op_id="3")
"""
KEEP_INFO = "logging.basicConfig(level=logging.INFO)"
THROUGH_STANDARD = (
    "structlog.configure(logger_factory=structlog.stdlib.LoggerFactory()); logger = structlog.get_logger()"
)
ONLY_WARNINGS = "logger = structlog.wrap_logger(None, wrapper_class=structlog.make_filtering_bound_logger('warning'))"


@pytest.mark.slow
@pytest.mark.parametrize(
    "before, later, warnings",
    [
        ("", "", 0),
        (KEEP_INFO, "", 0),
        ("logging.basicConfig(); location = ':memory:'", "", 0),
        ("logging.basicConfig(); logger = structlog.get_logger()", "", 0),
        ("logging.basicConfig()", "", 1),
        ("logging.basicConfig(); logger = logging.getLogger('shop')", "", 1),
        (f"{KEEP_INFO}; logging.root.handlers[0].setLevel(logging.WARNING)", "", 1),
        ("migrate()", "", 1),
        (KEEP_INFO, "migrate()", 1),
        (f"{KEEP_INFO}; {THROUGH_STANDARD}", "", 0),
        (f"{KEEP_INFO}; {THROUGH_STANDARD}", "migrate()", 1),
        (ONLY_WARNINGS, "", 1),
        (f"{KEEP_INFO}; logger = logging.LoggerAdapter(logging.getLogger('shop'))", "migrate()", 1),
        (KEEP_INFO, "migrate(disable_existing_loggers=False)", 1),
    ],
)
def test_configuration_that_drops_the_lines_gets_one_warning(
    tmp_path: Path, before: str, later: str, warnings: int
) -> None:
    command = [sys.executable, "-c", LOGGING_SERVICE.format(before=before, later=later)]

    service = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)

    assert (service.stdout + service.stderr).count("logs_dropped") == warnings
