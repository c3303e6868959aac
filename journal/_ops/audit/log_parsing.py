"""Finds the library's log line inside what formatters and transports add, and reads its fields.

A *group* is a JSON object or a run of `name=value` pairs. The library's line is the first, outermost group that has a
`journal_id`. Any other group is a wrapper, and its values are searched by the same rule. The IDs and errors in the
library's line are not searched, so their text is never taken for a line.

The text is not trusted, so the search takes linear time: each regular expression does, and `_SearchBudget` limits how
often they pass over a line.
"""

import json
import re
from collections.abc import Container, Iterator
from typing import Any, Final

from journal._base.support.escaping import escape
from journal._engine.logging.log_lines import Fields, logged_key

_PASSES_MAX: Final = 32
"""How often a search may read a line's text. It reads the text about twice for each wrapper."""
_SPARE_CHARS: Final = 100_000
"""What a search may read in addition, so that a short line can have many more wrappers or pieces of invalid JSON."""
_PREFIX_PAIRS_MAX: Final = 100
"""The `=` signs in a prefix that no space separates from the event name. A search reads the prefix again for each."""

_NAME: Final = r"[\w.-]++"
_WORD_START: Final = r"(?<![\w.-])"
"""Keeps a search from reading a long word again from each of its characters."""
_SINGLE_QUOTED: Final = r"'[^'\\]*+(?:\\.[^'\\]*+)*+'"
_DOUBLE_QUOTED: Final = _SINGLE_QUOTED.replace("'", '"')
_COLLECTION: Final = r"[(\[{][^=]*[)\]}](?= \w+=)"
_PREFIX_AND_EVENT: Final = rf"""[^ \n"=]*+(?:=[^ \n"=]*+){{0,{_PREFIX_PAIRS_MAX}}}+(?<=[a-z]) journal_id='"""
_UNQUOTED: Final = rf'(?!{_PREFIX_AND_EVENT})[^ \n"]*+'
"""Does not match the event name after a prefix such as `pid=7:`."""
_VALUE: Final = rf'(?!{{")(?:{_SINGLE_QUOTED}|{_DOUBLE_QUOTED}(?![^\s\]])|{_COLLECTION}|{_UNQUOTED})'
_PAIR: Final = re.compile(rf"{_WORD_START}({_NAME})=({_VALUE}) *")
_LOGFMT_PAIR: Final = re.compile(rf"{_WORD_START}({_NAME})=({_DOUBLE_QUOTED}|[^ ]*)")
_EVENT_AND_LOGGER: Final = r"(?P<event>[a-z]++_\w++) ++(?:\[[\w. -]++\] ++)?"
_GROUP: Final = re.compile(rf'{{ *"|\b(?:{_EVENT_AND_LOGGER})?{_WORD_START}(?P<pairs>(?:{_NAME}={_VALUE} *)+)')
_COLOUR: Final = re.compile(r"\x1b\[[0-9;]*m")
_NEXT_LINES_ID: Final = re.compile(r"(?<= journal_id=')\w+'")
"""Follows a line that was cut within a quoted value, because the next line's first quote closes that value."""
_JOINED: Final = "<joined>"
"""Marks a run of pairs that continues into another line. No pair can have this name."""
_JSON: Final = json.JSONDecoder()


class _SearchBudget:
    """The number of characters that the search of one line may still read."""

    def __init__(self, line: str) -> None:
        self._chars = _PASSES_MAX * len(line) + _SPARE_CHARS

    def spend(self, chars: int) -> None:
        """Count characters as read. Raise `ValueError` if there have been too many."""
        self._chars -= chars
        if self._chars < 0:
            raise ValueError("the line has too many nested or invalid groups")


def is_logged_as(value: Any, logged: Any) -> bool:
    """Return whether `logged` is a form of `value`. Text formats lose types, escapes and colour codes."""
    if value is None or logged is None:
        return value is logged
    text = str(value)
    return logged == text or escape(str(logged)) in (escape(text), escape(_COLOUR.sub("", text)))


def find_line(text: str, events: Container[str]) -> Fields:
    """Return the fields of the library's line in `text`, or an empty dict if there is no line.

    The application may have bound `event`, `message` or `msg`, so one that holds a name in `events` is preferred.

    Raises:
        ValueError: The text has too many nested or invalid groups to be searched in linear time.
    """
    fields = _find_line(text, events, _SearchBudget(text))
    if isinstance(fields.get("key"), str):
        fields["key"] = logged_key(fields)
    return fields


def _find_line(value: Any, events: Container[str], budget: _SearchBudget, outer_message: Any = None) -> Fields:
    for group in _groups(value, budget):
        messages = _messages(group, outer_message)
        if "journal_id" in group and messages:
            return _own_fields(group, messages, events, budget)
        for inner in _values_to_search(group, budget):
            if fields := _find_line(inner, events, budget, next(iter(messages), None)):
                return fields
    return {}


def has_several_events(text: str) -> bool:
    """Return whether lines were joined, by an export or after a crash. `find_line` would return only one of them."""
    events = list(_events(text, _SearchBudget(text)))  # A formatter may write several copies of one event.
    named = {(name, position) for name, position in events if name}
    positions = {position for _, position in events}
    return len(named) > 1 or len(positions) > 1


def _events(value: Any, budget: _SearchBudget, outer_message: Any = None) -> Iterator[tuple[str, str]]:
    """Yield the name and position of each of the library's lines in `value`."""
    if isinstance(value, list):
        for item in value:
            yield from _events(item, budget)
    for group in _groups(value, budget):
        messages = _messages(group, outer_message)
        position = str(group.get("position"))
        if _JOINED in group:
            yield _JOINED, position
        if "journal_id" in group and messages:
            events_in_message = list(_events(messages[0], budget))
            yield from events_in_message or [(messages[0], position)]
        else:
            if _is_commit(group):  # A separator, such as syslog's `#012`, has run into the event's name.
                yield "", position
            for inner in _values_to_search(group, budget):
                yield from _events(inner, budget, next(iter(messages), None))


def _is_commit(group: Fields) -> bool:
    """Return whether a group has the fields of a line that reports a record's commit."""
    has_position = str(group.get("position")).isdigit()
    names_record = has_position and "journal_id" in group and "kind" in group
    return "effect_digest" in group or names_record


def _values_to_search(wrapper: Fields, budget: _SearchBudget) -> Iterator[Any]:
    """Yield the values of a wrapper that may contain the library's line."""
    for value in wrapper.values():
        text = str(value)
        budget.spend(len(text))
        if "journal_id" in text:
            yield value


def _messages(group: Fields, outer_message: Any) -> list[str]:
    candidates = (group.get("event"), group.get("message"), group.get("msg"), outer_message)
    return [each for each in candidates if each and isinstance(each, str)]


def _own_fields(group: Fields, messages: list[str], events: Container[str], budget: _SearchBudget) -> Fields:
    for message in messages:
        if message in events:
            return group | {"event": message}
        # A formatter may have written both the message and the `extra` fields of a standard log record.
        # Only the message is reliable, because the application's filters and record factory can replace those fields.
        if "journal_id" in message and (fields := _find_line(message, events, budget)):
            return fields
    return group | {"event": messages[0]}


def _groups(value: Any, budget: _SearchBudget) -> Iterator[Fields]:
    if isinstance(value, dict):
        yield value
    elif isinstance(value, str):
        budget.spend(len(value))
        text = _COLOUR.sub("", value).rstrip("\r\n")
        end = 0
        while found := _GROUP.search(text, end):
            try:
                group, end = _parse_pairs(found, budget) if found["pairs"] else _JSON.raw_decode(text, found.start())
            except ValueError:
                budget.spend(len(text))  # The decoder may have read to the end, and counts lines from the start.
                group, end = {}, found.end()
            yield group


def _parse_pairs(found: re.Match[str], budget: _SearchBudget) -> tuple[Fields, int]:
    """Return the fields of a run of pairs, and the index at which it ends."""
    pairs = _PAIR.findall(found["pairs"])
    first = dict(reversed(pairs))
    quotes: tuple[str, ...] = ("'", '"')
    end = found.end()
    is_logfmt = first.get("journal_id", "").isalnum() and ("event" in first or not found["event"])
    if is_logfmt:  # An apostrophe is an ordinary character there.
        budget.spend(len(found.string) - found.start())
        pairs = _LOGFMT_PAIR.findall(found.string, found.start())
        quotes = ('"',)
        if _messages(dict(pairs), None):  # Otherwise the pairs are a prefix, and the line follows them.
            end = len(found.string)
    fields: Fields = {"event": found["event"]}
    if _repeats_fields(pairs) or _NEXT_LINES_ID.match(found.string, end):
        fields[_JOINED] = True
    if found["event"] and not is_logfmt:
        # A format string can add the application's fields after the message, even under the same names.
        pairs = list(first.items())
    return fields | {name: _unquote(text) if text[:1] in quotes else text for name, text in pairs}, end


def _repeats_fields(pairs: list[tuple[str, str]]) -> bool:
    """Return whether the pairs come from several lines. A second `position` alone may be the application's."""
    wrappers = [name for name, text in set(pairs) if "journal_id" in text]
    if len(wrappers) > len(set(wrappers)):  # One name, such as `msg`, holds several lines.
        return True
    events = {text for name, text in pairs if name == "event"}
    positions = {text for name, text in pairs if name == "position"}
    journal_ids = [text for name, text in pairs if name == "journal_id"]
    return len(journal_ids) > 1 and (len(events) > 1 or len(positions) > 1)


def _unquote(text: str) -> str:
    return text[1:-1].encode("latin-1", "backslashreplace").decode("unicode_escape") if "\\" in text else text[1:-1]
