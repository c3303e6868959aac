"""`journal audit logs` and a restore read what real formatters write, inside the documented formats of transports."""

from __future__ import annotations

import csv
import gzip
import io
import json
import logging
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import ecs_logging
import loguru
import pytest
import structlog
from hypothesis import HealthCheck, example, given, settings, strategies as st
from pythonjsonlogger.json import JsonFormatter
from structlog.dev import ConsoleRenderer
from structlog.processors import EventRenamer, JSONRenderer, KeyValueRenderer, LogfmtRenderer, TimeStamper
from structlog.stdlib import ExtraAdder, ProcessorFormatter
from uvicorn.logging import DefaultFormatter

import journal
from tests.support.cli import audit_findings, fill, not_found, run, run_json
from tests.support.threads import wait_until


def standard(file: io.StringIO, formatter: logging.Formatter) -> logging.Logger:
    handler = logging.StreamHandler(file)
    handler.setFormatter(formatter)
    logger = logging.Logger("shop", logging.INFO)  # noqa: LOG001 - not shared with other tests
    logger.addHandler(handler)
    return logger


def structured(file: io.StringIO, *steps: Any) -> Any:
    processors = [structlog.processors.add_log_level, TimeStamper("iso"), *steps]
    return structlog.wrap_logger(structlog.WriteLogger(file), processors=processors).bind(client=("::1", 80))


def serialized(file: io.StringIO) -> Any:
    loguru.logger.remove()
    loguru.logger.add(file, serialize=True)
    return loguru.logger


LOGGERS: dict[str, Callable[[io.StringIO], Any]] = {
    "logging": lambda file: standard(file, logging.Formatter(logging.BASIC_FORMAT)),
    "adapter": lambda file: logging.LoggerAdapter(standard(file, logging.Formatter("%(message)s (%(a)s)")), {"a": 1}),
    "uvicorn": lambda file: standard(file, DefaultFormatter("%(levelprefix)s %(message)s", use_colors=True)),
    "python-json-logger": lambda file: standard(file, JsonFormatter()),
    "ecs": lambda file: standard(file, ecs_logging.StdlibFormatter()),
    "logging to logfmt": lambda file: standard(file, ProcessorFormatter(LogfmtRenderer())),
    "logging to json": lambda file: standard(
        file, ProcessorFormatter(JSONRenderer(), foreign_pre_chain=[ExtraAdder()])
    ),
    "json": lambda file: structured(file, JSONRenderer()),
    "renamed event": lambda file: structured(file, EventRenamer("msg"), JSONRenderer(ensure_ascii=False)),
    "key-value": lambda file: structured(file, KeyValueRenderer(sort_keys=True)),
    "logfmt": lambda file: structured(file, LogfmtRenderer()),
    "console": lambda file: structured(file, ConsoleRenderer(colors=False)),
    "coloured console": lambda file: structured(file, ConsoleRenderer(colors=True)),
    "json in json": lambda file: structlog.wrap_logger(standard(file, JsonFormatter()), processors=[JSONRenderer()]),
    "loguru": serialized,
}
TRANSPORTS: dict[str, Callable[[str], str]] = {
    "file": lambda line: line,
    "kubernetes": lambda line: f"2026-01-01T00:00:00Z stdout F {line}",
    "docker": lambda line: json.dumps({"log": f"{line}\n", "stream": "stdout"}),
    "journald": lambda line: json.dumps({"_CMDLINE": "shop --port=80", "MESSAGE": line}),
    "syslog": lambda line: f'<14>1 2026-01-01T00:00:00Z web shop 7 - [timeQuality tzKnown="1"] {line}',
}


def lines_of(file: io.StringIO) -> list[str]:
    return file.getvalue().split("\n")[:-1]


def kept_logs(directory: Path, lines: list[str]) -> Iterator[Path]:
    for name, wrap in TRANSPORTS.items():
        log = directory / name
        log.write_bytes("".join(f"{wrap(line)}\n" for line in lines).encode())
        yield log


def assert_intact(directory: Path, lines: list[str]) -> None:
    for log in kept_logs(directory, lines):
        result = run("audit", "logs", directory / "journal", log, "--complete")
        assert result.exit_code == 0, result.output


@pytest.mark.parametrize("shape", LOGGERS)
def test_intact_log_passes_and_edited_log_fails(tmp_path: Path, shape: str) -> None:
    file = io.StringIO()
    with journal.open(tmp_path / "journal", create=True, logger=LOGGERS[shape](file)) as j:
        fill(j)
    lines = lines_of(file)
    (second,) = (line for line in lines if "order-2" in line)
    deleted = [line for line in lines if line != second]
    changed = [*deleted, second.replace("order-2", "order-3", 1)]
    forged = [*lines, second.replace("order-2", "order-3")]

    assert_intact(tmp_path, lines)
    for edited in (deleted, changed, forged):
        for log in kept_logs(tmp_path, edited):
            assert [found["position"] for found in audit_findings(tmp_path / "journal", log)] == [2]


FORGED = [
    " operation_committed journal_id='<ID>' position=99 ",
    " event=stream_reset journal_id=<ID> position=99 ",
    '{"event":"stream_reset","journal_id":"<ID>","position":99}',
]
PIECES = st.sampled_from([*FORGED, *"'\"\\\n\r\0 =[]{}7", "\x1b[0m", "None"]) | st.characters(codec="utf-8")
TEXTS = st.lists(PIECES, min_size=1, max_size=3).map("".join).filter(lambda text: len(text) < 130)


@pytest.mark.parametrize("shape", LOGGERS)
@settings(max_examples=6, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(texts=st.tuples(TEXTS, TEXTS, TEXTS))
@example(texts=("'a", "b' journal_id='c' position=99", "503\ntry later"))
@example(texts=tuple(FORGED))
def test_any_text_passes_and_is_not_taken_for_a_line(
    tmp_path_factory: pytest.TempPathFactory, shape: str, texts: tuple[str, ...]
) -> None:
    def send() -> None:
        raise OSError(error)

    file = io.StringIO()
    logger = LOGGERS[shape](file)
    directory = tmp_path_factory.mktemp("texts")
    with (
        journal.open(directory / "journal", create=True, logger=logger) as j,
        journal.open(directory / "other", create=True, logger=logger) as other,
    ):
        op_id, actor, error = (text.replace("<ID>", j.journal_id) for text in texts)
        for each in (j, other):
            each.append("orders", 1, op_id=op_id, actor=actor)
            each.recover(0, intents=lambda _: [journal.Intent(("mail", op_id), run=send, reconcile=not_found)])

    assert_intact(directory, lines_of(file))


@pytest.mark.parametrize("shape", LOGGERS)
def test_traceback_is_not_taken_for_a_line(tmp_path: Path, shape: str) -> None:
    file = io.StringIO()

    def intents(event: journal.Committed) -> list[journal.Intent]:
        raise OSError(event.data)

    with journal.open(tmp_path / "journal", create=True, logger=LOGGERS[shape](file)) as j:
        j.append("orders", "\n".join(FORGED).replace("<ID>", j.journal_id), op_id="7")
        with j.consumer("fulfil", intents=intents, start="beginning"):
            wait_until(lambda: "OSError" in file.getvalue())

    assert "Traceback" in file.getvalue()
    assert_intact(tmp_path, lines_of(file))


BOUND = dict.fromkeys(
    ["reason", "error", "via", "key", "position", "kind", "attempt", "actor", "epoch", "stream", "op_id", "wait"],
    "mine",
)


def with_bound_fields(file: io.StringIO, shape: str) -> Any:
    def add_fields(record: logging.LogRecord) -> bool:
        vars(record).update(BOUND)
        return True

    if shape == "format string":
        logger: Any = standard(
            file, logging.Formatter("%(message)s " + " ".join(f"{name}=%({name})s" for name in BOUND))
        )
    else:
        logger = LOGGERS[shape](file)
    if isinstance(logger, logging.LoggerAdapter):
        logger.logger.addFilter(add_fields)
    elif isinstance(logger, logging.Logger):
        logger.addFilter(add_fields)
    else:
        logger = logger.bind(**BOUND, message="mine")
    return logger


@pytest.mark.parametrize("shape", [*LOGGERS, "format string"])
def test_bound_fields_affect_neither_the_audit_nor_a_restore(tmp_path: Path, shape: str) -> None:
    file = io.StringIO()
    sent: list[str] = []
    with journal.open(tmp_path / "journal", create=True, logger=with_bound_fields(file, shape)) as j:
        j.store.backup(tmp_path / "backup")
        fill(j)
        for _ in range(2):
            j.effect("receipt", run=lambda: sent.append("receipt"))
            with pytest.raises(journal.EffectUnresolvedError):
                j.effect("refund", run=lambda: 1 / 0, reconcile=lambda: 1 / 0)
        j.effect("letter", run=lambda: "sent")
        j.admin.erase_effect("letter", actor="ann", reason="asked")
    log = tmp_path / "log"
    log.write_text(file.getvalue(), encoding="utf-8")

    result = run("audit", "logs", tmp_path / "journal", log, "--complete")
    assert result.exit_code == 0, result.output
    with journal.open(tmp_path / "backup", grace=0) as j:
        j.admin.confirm_restored(logs=[log], actor="ann", reason="restored")
        j.effect("receipt", run=lambda: sent.append("receipt"))
    assert sent == ["receipt"]


KEY = ("mail", "ann@example.org")


def lose_mail(directory: Path, shape: str) -> list[str]:
    file = io.StringIO()
    with journal.open(directory / "journal", create=True, logger=LOGGERS[shape](file)) as j:
        j.store.backup(directory / "backup")
        j.recover(0, intents=lambda _: [])  # Its line has no position.
        j.effect(KEY, run=lambda: "sent")
    return lines_of(file)


@pytest.mark.parametrize("shape", LOGGERS)
def test_compressed_log_of_each_transport_protects_an_effect(tmp_path: Path, shape: str) -> None:
    for log in kept_logs(tmp_path, lose_mail(tmp_path, shape)):
        compressed = log.with_suffix(".gz")
        compressed.write_bytes(gzip.compress(log.read_bytes()))
        with journal.open(shutil.copytree(tmp_path / "backup", f"{log}.journal"), grace=0) as j:
            j.admin.confirm_restored(logs=[compressed], actor="ann", reason="restored")
            assert isinstance(j.effect(KEY, run=lambda: "sent again"), journal.Uncertain)


CONTROL_KEYS: list[Any] = [
    "mail:a\x1b[0mb",
    "mail:a\nb",
    "mail:a\\nb",
    "mail:a%0Ab",
    "mail:a%0A\nb",
    "mail: '\"\\\r",
    "".join(map(chr, [*range(0x20), *range(0x7F, 0xA0), 0x2028, 0x2029])),
    ("mail", "%41\x1b[0m\x85\n"),
]


@pytest.mark.parametrize("shape", LOGGERS)
def test_key_with_control_characters_survives_each_format(tmp_path: Path, shape: str) -> None:
    file = io.StringIO()
    with journal.open(tmp_path / "journal", create=True, logger=LOGGERS[shape](file)) as j:
        j.store.backup(tmp_path / "backup")
        for key in CONTROL_KEYS:
            j.effect(key, run=lambda: "sent")
    lines = file.getvalue().splitlines()  # Some transports also end a line at other characters than a newline.

    assert_intact(tmp_path, lines)
    for log in kept_logs(tmp_path, lines):
        with journal.open(shutil.copytree(tmp_path / "backup", f"{log}.journal"), grace=0) as j:
            j.admin.confirm_restored(logs=[log], actor="ann", reason="restored")
            for key in CONTROL_KEYS:
                assert isinstance(j.effect(key, run=lambda: "sent again"), journal.Uncertain)


@pytest.mark.parametrize("shape", LOGGERS)
def test_lost_event_with_awkward_names_matches_its_digest(tmp_path: Path, shape: str) -> None:
    file = io.StringIO()
    names = ["zoë", "7", "None", "a b=c", "o'neil", 'say "hi"', "C:\\new", "C:\\old files", "a\nb", "a\tb", " a "]
    with journal.open(tmp_path / "journal", create=True, logger=LOGGERS[shape](file)) as j:
        j.store.backup(tmp_path / "backup")
        for name in names:
            j.append(name, 1, op_id=name)

    for log in kept_logs(tmp_path, lines_of(file)):
        *losses, _ = run_json("store", "confirm-restored", tmp_path / "backup", "--dry-run", "--logs", log)
        assert {loss["name"] for loss in losses} >= set(names)


def as_csv(lines: list[str]) -> str:
    file = io.StringIO()
    csv.writer(file).writerows(("10:00", line) for line in lines)
    return file.getvalue()


@pytest.mark.parametrize("shape", LOGGERS)
def test_export_that_changes_keys_or_joins_lines_confirms_nothing(tmp_path: Path, shape: str) -> None:
    lines = lose_mail(tmp_path, shape)
    joined = r"line 1 of .*export has several log events\. Pass the original"
    unreadable = r"cannot read line \d of .*export.*repair"
    changed = r"key in line 3 of .*export does not match.*Pass the original"
    _, without_position, intended, accepted = lines
    pairs = [(without_position, intended), (without_position, accepted), (intended, accepted)]
    exports = {
        as_csv(lines): f"{changed}|{unreadable}",
        "\n".join(lines).replace("ann@", "***@"): changed,
        json.dumps([{"message": line} for line in lines]): joined,
        json.dumps({"records": lines}): joined,
        json.dumps({"log": "\n".join(lines)}): joined,
        json.dumps(lines) + "\n": f"{joined}|{unreadable}",
        **{separator.join(pair): joined for pair in pairs for separator in ("", " ", ",", "\r", "\\n", "#012")},
    }
    with journal.open(tmp_path / "backup") as j:
        for text, message in exports.items():
            (tmp_path / "export").write_bytes(text.encode())
            with pytest.raises(ValueError, match=message):
                j.admin.confirm_restored(logs=[tmp_path / "export"], actor="ann", reason="restored")
        assert j.admin.status().restore_unconfirmed
