"""The audit and a restore undo what transports do to a log file, and refuse a file that they cannot read."""

from __future__ import annotations

import bz2
import csv
import gzip
import io
import json
import lzma
import pprint
import re
import shutil
import tarfile
import zipfile
import zlib
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from tests.support.cli import json_logger, run

AUDIT = ("audit", "logs", "live", "--complete")
CONFIRM = ("store", "confirm-restored", "copy", "--reason", "disk failure", "--logs")
KEY = 'mail "MESSAGE":[65] zoë'
ORIGINAL = Path("original.log")
KEPT = Path("kept.log")
BEFORE = Path("before.log")
STRUCTURED = Path("structured.log")


class Both:
    """A logger that writes each line as text to `ORIGINAL`, and as JSON to `STRUCTURED`."""

    def __init__(self) -> None:
        self.info = self.debug = self.warning = self.error = self.write

    def write(self, event: str, **fields: object) -> None:
        json_logger(STRUCTURED).info(event, **fields)
        with ORIGINAL.open("a", encoding="utf-8", newline="") as file:
            print(event, *(f"{name}={value!r}" for name, value in fields.items()), file=file)


@pytest.fixture
def log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> bytes:
    """Run an effect after a backup, and return the log. `BEFORE` has only the lines up to the backup."""
    monkeypatch.chdir(tmp_path)
    with journal.open("live", create=True, logger=Both()) as j:
        j.append("orders", 1, op_id="1")
        j.store.backup("copy")
        shutil.copy(ORIGINAL, BEFORE)
        j.effect(KEY, run=lambda: "sent")
    return ORIGINAL.read_bytes()


def cri(tag: bytes, text: bytes) -> bytes:
    return b"2026-01-01T00:00:00.5+01:00 %s %s\n" % (tag, text)


def json_line(**fields: object) -> bytes:
    return json.dumps(fields).encode() + b"\n"


def cri_parts(line: bytes) -> bytes:
    parts = [cri(b"stderr P", bytes([byte])) for byte in line]
    other_stream = cri(b"stdout F", b"GET /") + cri(b"stdout P", b"...")
    return other_stream.join([*parts, cri(b"stderr F", b"")])


def docker_parts(line: bytes) -> bytes:
    first = json_line(log=line[:40].decode().rjust(16 * 1024), stream="stderr")
    last = json_line(log=line[40:].decode() + "\n", stream="stderr")
    return first + json_line(log="GET /\n", stream="stdout") + last


TRANSPORTS: dict[str, Callable[[bytes], bytes]] = {
    "cri": cri_parts,
    "cri saved on Windows": lambda line: b"\xef\xbb\xbf" + cri_parts(line).replace(b"\n", b"\r\n"),
    "docker": docker_parts,
    "collector": lambda line: json_line(log=line.decode(), stream="stderr"),
    "journald": lambda line: json_line(MESSAGE=list(b"\x1b[32m" + line + b"\x1b[0m")),
    "control characters": lambda line: b"\x16\x03\x01\0\n" + line + b"\n",
    "copytruncate": lambda line: bytes(100) + line + b"\n",
    "concatenated files with a BOM": lambda line: b"\xef\xbb\xbf" + line + b"\r\n\r\n",
}


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_transported_log_passes_the_audit_and_protects_its_effect(log: bytes, transport: str) -> None:
    KEPT.write_bytes(b"".join(map(TRANSPORTS[transport], log.splitlines())))

    assert run(*AUDIT, KEPT).exit_code == 0
    with journal.open("copy", grace=0) as j:
        j.admin.confirm_restored(logs=[KEPT], actor="ann", reason="restored")
        assert isinstance(j.effect(KEY, run=lambda: "sent again"), journal.Uncertain)


@pytest.mark.parametrize("length", [20, 40, 80])
def test_file_that_ends_in_a_part_is_cut_off(log: bytes, length: int) -> None:
    KEPT.write_bytes(log + cri(b"stderr P", log.splitlines()[-1][:length]) + cri(b"stdout F", b"GET /"))

    assert "the last line of kept.log is cut off" in run(*CONFIRM, KEPT, "--dry-run").output


def zipped(log: bytes) -> bytes:
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr("log", log)
    return file.getvalue()


def events() -> list[dict[str, Any]]:
    return [json.loads(line) for line in STRUCTURED.read_bytes().splitlines()]


def table(dialect: str) -> bytes:
    file = io.StringIO()
    writer = csv.DictWriter(file, sorted({name for event in events() for name in event}), dialect=dialect)
    writer.writeheader()
    writer.writerows(events())
    return file.getvalue().encode()


def each_field(form: str) -> bytes:
    return "".join(form.format(*field) for event in events() for field in event.items()).encode()


EXPORTS: dict[str, Callable[[bytes], bytes]] = {
    "indented array": lambda _: json.dumps(events(), indent=2).encode(),
    "indented objects": lambda _: "".join(json.dumps(each, indent=1, sort_keys=True) for each in events()).encode(),
    "indented after good lines": lambda _: BEFORE.read_bytes() + json.dumps(events(), indent=2).encode(),
    "csv": lambda _: table("excel"),
    "csv without a final line break": lambda _: table("unix").rstrip(),
    "tsv": lambda _: table("excel-tab"),
    "yaml": lambda _: each_field("{}: {}\n"),
    "xml": lambda _: each_field("<{0}>{1}</{0}>\n"),
    "pprint": lambda _: pprint.pformat(events()).encode(),
    "without the event's name": lambda _: pprint.pformat([{**each, "event": None} for each in events()]).encode(),
    "camel case": lambda _: STRUCTURED.read_bytes().replace(b"journal_id", b"journalId"),
    "kebab case": lambda _: STRUCTURED.read_bytes().replace(b"journal_id", b"journal-id"),
}
NOT_UTF_8: dict[str, Callable[[bytes], bytes]] = {
    "gzip": gzip.compress,
    "bzip2": bz2.compress,
    "xz": lzma.compress,
    "zip": zipped,
    "zlib": zlib.compress,
    "zstd": lambda log: b"\x28\xb5\x2f\xfd" + log,
    "gzip twice": lambda log: gzip.compress(gzip.compress(log)),
    "gzip after good lines": lambda log: BEFORE.read_bytes() + gzip.compress(log),
    "windows-1252": lambda log: log.decode().encode("cp1252"),
    "utf-16": lambda log: log.decode().encode("utf-16"),
    "utf-32": lambda log: log.decode().encode("utf-32"),
    "utf-16 without a BOM": lambda _: BEFORE.read_bytes() + STRUCTURED.read_text().encode("utf-16-le"),
    "utf-16-be without a BOM": lambda _: BEFORE.read_bytes() + STRUCTURED.read_text().encode("utf-16-be"),
    "binary noise": lambda log: b"\x16\x03\x01\xff\n" + log,
}


def assert_refused(name: str, content: bytes, problem: str) -> None:
    Path(name).write_bytes(content)

    for result in (run(*AUDIT, ORIGINAL, name), run(*CONFIRM, BEFORE, name)):
        assert result.exit_code == 2
        assert name in result.stderr
        assert re.search(problem, result.stderr), result.stderr


@pytest.mark.parametrize("export", EXPORTS)
def test_export_without_one_event_on_each_line_is_refused_by_name(log: bytes, export: str) -> None:
    assert_refused("export.txt", EXPORTS[export](log), "with one event on each line")


@pytest.mark.parametrize("encoding", NOT_UTF_8)
def test_file_that_is_not_utf_8_is_refused_by_name_and_line(log: bytes, encoding: str) -> None:
    assert_refused("bad.log", NOT_UTF_8[encoding](log), r"line \d is not UTF-8 text")


@pytest.mark.parametrize("content", [b"", b"\x1f", b"worker started\n"], ids=["empty", "cut", "unpacked"])
@pytest.mark.usefixtures("log")
def test_gz_file_that_is_not_gzipped_is_refused_by_name(content: bytes) -> None:
    assert_refused("bad.gz", content, "as gzip.*remove .gz from its name")


def test_message_that_journalctl_omitted_is_refused(log: bytes) -> None:
    assert_refused("bad.log", log + json_line(__CURSOR="s=1", MESSAGE=None), "with --all")


@pytest.mark.slow
@pytest.mark.usefixtures("log")
def test_parts_of_a_line_that_is_too_long_are_refused() -> None:
    assert_refused("bad.log", cri(b"stderr P", b"x" * 2**20) * 17, "longer than 16 MiB")


def transported(transport: str, log: bytes) -> bytes:
    return b"".join(map(TRANSPORTS[transport], log.splitlines()))


AWKWARD: dict[str, Callable[[bytes], bytes]] = {
    **EXPORTS,
    **NOT_UTF_8,
    **{name: partial(transported, name) for name in TRANSPORTS},
    "plain": bytes,
    "no final line break": bytes.rstrip,
    "carriage returns": lambda log: log.replace(b"\n", b"\r"),
    "wrapped": lambda log: re.sub(rb"(.{60})", rb"\1\n", log),
    "tar": lambda log: tarfile.TarInfo("log").tobuf() + log + bytes(1024),
    "lz4 with legible lines": lambda log: b"\x04\x22\x4d\x18" + log,
    "cut gzip": lambda log: gzip.compress(log)[:-30],
    "array on one line": lambda _: json.dumps(events()).encode(),
    "array of texts on one line": lambda _: json.dumps(STRUCTURED.read_text().splitlines()).encode(),
    "python list on one line": lambda _: b"exported today\n" + repr(events()).encode(),
    "indented messages": lambda log: json.dumps([{"message": x} for x in log.decode().splitlines()], indent=2).encode(),
    "masked key": lambda log: log.replace(b"mail", b"****"),
    "masked journal": lambda log: re.sub(rb"journal_id='\w+'", b"journal_id='***'", log),
}
NAMES = ["old.log.2.gz", "OLD.GZ", "old.log", "old.log.1", "old", "old.json", "old.zip"]


@pytest.mark.slow
@pytest.mark.parametrize("shape", AWKWARD)
def test_restore_protects_the_effect_or_refuses_the_file_whatever_its_name(log: bytes, shape: str) -> None:
    content = AWKWARD[shape](log)
    files = [*((name, content) for name in NAMES), ("packed.gz", gzip.compress(content))]
    for name, stored in files:
        Path(name).write_bytes(stored)
        with journal.open(shutil.copytree("copy", f"{name}.journal"), grace=0) as j:
            try:
                j.admin.confirm_restored(logs=[BEFORE, name], actor="ann", reason="restored")
            except ValueError as error:
                is_safe = name in str(error) and j.admin.status().restore_unconfirmed
            else:
                is_safe = isinstance(j.effect(KEY, run=lambda: "sent again"), journal.Uncertain)
        assert is_safe, name


@pytest.mark.parametrize(
    "text",
    [
        'Traceback (most recent call last):\n  File "shop.py", line 7\n    journal_id = {id!r}\nOSError: {id}\n',
        "stream_reset by peer\n",
        "started journal_id={id}\n" + "GET /\n" * 100 + "stream_reset by peer\n",
        "started journal_id={id}\neffect_intended jour",
    ],
    ids=["traceback", "name", "distant name", "cut off"],
)
def test_applications_own_text_is_not_taken_for_an_export(log: bytes, text: str) -> None:
    KEPT.write_bytes(log + text.format(id=events()[0]["journal_id"]).encode())

    assert run(*AUDIT, KEPT).exit_code == 0
    assert run(*CONFIRM, KEPT).exit_code == 0


def test_applications_own_lines_around_the_events_are_not_taken_for_an_export(log: bytes) -> None:
    KEPT.write_bytes(f"starting {events()[0]['journal_id']}\n".encode() + log + b"GET /metrics?name=effect_failed\n")

    assert run(*CONFIRM, KEPT).exit_code == 0


@pytest.mark.parametrize("event", ["operation_committed", "operator_action"])
@pytest.mark.usefixtures("log")
def test_event_or_action_that_cannot_be_recognized_confirms_nothing(event: str) -> None:
    (appended,) = (each for each in events() if each["event"] == "operation_committed")
    lines = {
        "operation_committed": json.dumps(appended | {"event": "shipped"}),
        "operator_action": repr({"event": event, "journal_id": appended["journal_id"], "action": "erase", "head": 1}),
    }
    KEPT.write_text(lines[event] + "\n")

    assert "cannot read line 1 of kept.log" in run(*CONFIRM, ORIGINAL, KEPT).stderr


@pytest.mark.parametrize(
    "torn",
    [b"cache_miss key='k ", b"effect_accepted journal_id='%s' position=2 INFO:shop:" % (b"0" * 32)],
    ids=["application", "other journal"],
)
def test_line_after_a_torn_key_is_not_taken_for_another_journals(log: bytes, torn: bytes) -> None:
    KEPT.write_bytes(log + torn + log.splitlines()[-1] + b"\n")

    assert run(*AUDIT, KEPT).exit_code == 1
    assert run(*CONFIRM, KEPT).exit_code == 2


def test_application_line_with_its_own_journal_id_is_ignored(log: bytes) -> None:
    with journal.open("live", readonly=True) as j:
        KEPT.write_bytes(log + json_line(event="entry_posted", journal_id=7, position=1, store=j.journal_id))

    assert run(*AUDIT, KEPT).exit_code == 0


OTHER_LOGS = {
    "empty": b"",
    "empty.gz": gzip.compress(b""),
    "members.gz": gzip.compress(b"one\n") * 2,
    "blank": b"\n\r\n",
    "bom": b"\xef\xbb\xbf",
    "nginx": b'::1 - - "\\x16\\x03\\x01" 400\n',
    "copytruncate": bytes(4096) + b"paid\n",
    "terminal": b"\x1b[32m50%\b\b\r\a\x0f",
    "fix-protocol": b"8=FIX.4.2\x019=65\x01\n",
    "like-signatures": b"BZh9 started\nPK violated\n" + b"m" * 257 + b"ustard\n",
    "other-journal": b"stream_reset journal_id='%s' position=1 kind='reset'\n" % (b"0" * 32),
    "accounting": b"entry_posted journal_id=7 position=1\n",
    "cri": cri(b"stdout P", b"\xe2") + cri(b"stdout F", b"\x82\xac") + cri(b"stdout P", b"50%"),
    "docker": json_line(log="started\n", stream="stdout") + b'{"log":"sto',
    "not-docker": json_line(log={"level": "info"}),
    "journald": json_line(MESSAGE=[255, 1]) + json_line(MESSAGE=["one", "two"]),
    "not-journald": json_line(MESSAGE=None) + json_line(MESSAGE=[404]),
}


@pytest.mark.usefixtures("log")
def test_readable_files_without_events_pass_the_audit() -> None:
    for name, content in OTHER_LOGS.items():
        Path(name).write_bytes(content)

    result = run(*AUDIT, ORIGINAL, *OTHER_LOGS)

    assert result.exit_code == 0, result.output
