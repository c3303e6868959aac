"""Reading the few events that have one value of a tag, and the cost of tagging a new event."""

import itertools
import random
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from functools import partial
from statistics import median
from typing import Any

import msgspec

import journal
from benchmarks.support import measure
from benchmarks.support.backends import Backend, on_each_backend, vacuum

EVENTS = 200_000
QUICK_EVENTS = 2_000
FOUND_EVENTS = 10
"""The number of events of each course, and of each student."""
LOAD_EVENTS = 1_000
"""The number of events in each commit that fills a store."""
SAMPLE_CALLS = 20
SAMPLES_PER_ROUND = 10
TAGGED = "journal, by tag"

Row = tuple[str, str]
"""The student and the course of an event."""
Read = Callable[[str], list[Any]]
"""A function that returns the decoded events of one course or student."""


class Subscribed(msgspec.Struct, tag=True):
    """An event in a student's stream."""

    student: str
    course: str


BY_COURSE = journal.Tag("course", Subscribed, lambda event: event.course)


def run(options: measure.Options) -> None:
    """Measure the selected cases on each backend."""
    on_each_backend(options, ["read", "append"], _print_tables)


def _print_tables(options: measure.Options, backend: Backend) -> None:
    if backend.selects("read"):
        _print_reads(options, backend)
    if backend.selects("append"):
        _print_appends(options, backend)


def _print_reads(options: measure.Options, backend: Backend) -> None:
    """Compare a read by tag with a read of a stream and, on PostgreSQL, with `eventsourcing`."""
    count = QUICK_EVENTS if options.quick else EVENTS
    with ExitStack() as stack:
        location = backend.new_location(stack)
        opened = stack.enter_context(journal.open(location, events=Subscribed, tags=[BY_COURSE], create=True))
        _fill(opened, count)
        reads: dict[str, tuple[Read, str]] = {
            TAGGED: (partial(_read_course, opened), "course"),
            "journal, one stream": (partial(_read_student, opened), "student"),
        }
        if backend.url and measure.installed_version("eventsourcing"):
            from benchmarks.support.peer_tags import TaggedStore

            peer = stack.enter_context(closing(TaggedStore(backend.url)))
            for batch in _batches(count):
                peer.append(batch)
            reads["eventsourcing, by tag"] = (peer.read, "course")
            reads["eventsourcing, by tag with a limit"] = (peer.read_with_limit, "course")
        vacuum(location)
        cases = {name: partial(_read_ms, read, field, count) for name, (read, field) in reads.items()}
        times = _in_samples(options, cases)

    ours = times.pop(TAGGED)
    rows = [[TAGGED, f"{median(ours):.3f}", ""]]
    for name, theirs in times.items():
        ratios = measure.ratios(ours, theirs)
        rows.append([name, f"{median(theirs):.3f}", measure.spread(ratios, ".2f")])
    measure.print_table(
        f"Milliseconds to read {FOUND_EVENTS} events among {count:,}. Lower is better. "
        "Each ratio divides the first row's time by this row's time."
        "\nA tag's events are spread over the log, whereas a stream's are adjacent. The tag is fully built and the"
        " page cache is warm. On PostgreSQL, the usual read of eventsourcing takes two statements because it also"
        " fetches the last position, while its read with a limit takes one.",
        ["Read", "Milliseconds", measure.RATIO_COLUMN],
        rows,
    )


def _print_appends(options: measure.Options, backend: Backend) -> None:
    """Compare the CPU time of an append in two new journals, of which one has a tag."""
    with ExitStack() as stack:
        plain = stack.enter_context(journal.open(backend.new_location(stack), events=Subscribed, create=True))
        tagged = stack.enter_context(
            journal.open(backend.new_location(stack), events=Subscribed, tags=[BY_COURSE], create=True)
        )
        _complete_tag(tagged)
        cases = {
            "plain": partial(_append_us, plain, itertools.count()),
            "tagged": partial(_append_us, tagged, itertools.count()),
        }
        times = _in_samples(options, cases)
        if len(_read_course(tagged, "course-0")) != 1:
            raise RuntimeError("the tag does not find the first event that was appended")

    medians = [f"{median(series):.0f}" for series in times.values()]
    ratios = measure.ratios(times["tagged"], times["plain"])
    measure.print_table(
        "Microseconds of this process's CPU time. Lower is better.\nEach append gives the tag a new value.",
        ["Call", "Without a tag", "With a tag", measure.RATIO_COLUMN],
        [["`append`", *medians, measure.spread(ratios, ".2f")]],
    )


def _in_samples(options: measure.Options, cases: Mapping[str, Callable[[], float]]) -> dict[str, list[float]]:
    samples = 1 if options.quick else SAMPLES_PER_ROUND
    measure.in_rounds(cases, samples)  # Warm up.
    return measure.in_samples(cases, rounds=options.rounds, samples=samples)


def _batches(count: int) -> Iterator[Sequence[Row]]:
    """Yield the events to store. Those of a student are adjacent, and those of a course are spread over the log."""
    courses = count // FOUND_EVENTS
    for start in range(0, count, LOAD_EVENTS):
        numbers = range(start, start + LOAD_EVENTS)
        yield [(f"student-{number // FOUND_EVENTS}", f"course-{number % courses}") for number in numbers]


def _complete_tag(opened: journal.Journal) -> None:
    """Build the tag while the journal is empty, so that no later read has to."""
    _read_course(opened, "none")


def _fill(opened: journal.Journal, count: int) -> None:
    _complete_tag(opened)
    for batch in _batches(count):
        opened.append_across((student, course, Subscribed(student, course)) for student, course in batch)


def _read_course(opened: journal.Journal, course: str) -> list[Any]:
    return [event.data for event in opened.read(BY_COURSE(course))]


def _read_student(opened: journal.Journal, student: str) -> list[Any]:
    return [event.data for event in opened.read(student)]


def _read_ms(read: Read, field: str, count: int) -> float:
    """Return the mean time to read the events of a random course or student."""
    values = [f"{field}-{random.randrange(count // FOUND_EVENTS)}" for _ in range(SAMPLE_CALLS)]
    started = time.perf_counter()
    results = [read(value) for value in values]
    seconds = time.perf_counter() - started
    for value, events in zip(values, results, strict=True):
        if [getattr(event, field) for event in events] != [value] * FOUND_EVENTS:
            raise RuntimeError(f"the read of {value} returned {events}")
    return seconds / SAMPLE_CALLS * 1000


def _append_us(opened: journal.Journal, numbers: Iterator[int]) -> float:
    """Return the mean CPU time to append an event with a new course."""
    courses = [f"course-{next(numbers)}" for _ in range(SAMPLE_CALLS)]
    started = time.process_time()
    for course in courses:
        opened.append("student", Subscribed("student", course), op_id=course)
    return (time.process_time() - started) / SAMPLE_CALLS * 1e6
