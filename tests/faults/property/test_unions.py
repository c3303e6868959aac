"""Events of generated unions keep their class, also if a type is added."""

import contextlib
import sys
import types
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from hypothesis import HealthCheck, Phase, assume, given, settings, strategies as st

import journal
from journal.errors import InvalidOperationError

PRELUDE = """
import dataclasses, msgspec, pydantic
from typing import Generic, Literal, TypeVar, Union
T = TypeVar("T")
"""
BASES = {"struct": "msgspec.Struct", "model": "pydantic.BaseModel", "dataclass": ""}
FIELDS = ["", "note: str = ''", "currency: Literal['EUR', 'USD'] = 'EUR'", "version: Literal[1] = 1"]
NAMES = ["a", "b", "c", "d", "e"]
# Shrinking would take minutes, and the examples are small.
WITH_FIXTURES = settings(
    max_examples=200, phases=[Phase.generate], deadline=None, suppress_health_check=list(HealthCheck)
)


@dataclass
class Declared:
    """The source code of a class, of its annotation and of an instance. `label` is its tag or discriminator."""

    kind: str
    name: str
    label: str | None
    source: str
    annotation: str
    arguments: str

    @property
    def instance(self) -> str:
        return f"{self.annotation if self.kind == 'model' else self.annotation.partition('[')[0]}({self.arguments})"


@st.composite
def declarations(draw: st.DrawFn) -> list[Declared]:
    declared: list[Declared] = []
    usual_kind, place = draw(st.sampled_from(list(BASES))), draw(st.sampled_from(["type", "kind"]))
    for index in range(draw(st.integers(2, 5))):
        parent = draw(st.sampled_from([None, None, *(each for each in declared if "[" not in each.annotation)]))
        kind = parent.kind if parent else draw(st.sampled_from([usual_kind, usual_kind, *BASES]))
        name = draw(st.sampled_from([f"Event{index}", f"Event{index}", "Created"]))
        label = draw(st.sampled_from([None, NAMES[index], NAMES[index], "a"]))
        bases = [parent.annotation if parent else BASES[kind]]
        body = ["cents: int", draw(st.sampled_from(FIELDS))]
        annotation, arguments = f"Scope{index}.{name}", parent.arguments if parent else "cents=5"
        shape = draw(st.sampled_from(["flat", "flat", "generic", "nested", "lookalike"]))
        if shape == "generic":
            bases.append("Generic[T]")
            body.append("item: T")
            annotation += "[int]"
            arguments += ", item=1"
        elif shape == "nested" and declared and kind != "model":
            body.append(f"inner{index}: list[{union_of(declared)}]")
            arguments += f", inner{index}=[{draw(st.sampled_from(declared)).instance}]"
        elif shape == "lookalike" and kind != "struct" and not (parent or label):
            body.append(f"{place}: str = 'a'")
        if kind == "struct":
            bases.append(f"kw_only=True, tag={label!r}, tag_field={place!r}" if label else "kw_only=True")
        elif label:
            body.append(f"{place}: Literal[{label!r}] = {label!r}")
        decorator = "@dataclasses.dataclass(kw_only=True)" if kind == "dataclass" else ""
        header = f"class Scope{index}:\n  {decorator}\n  class {name}({', '.join(filter(None, bases))}):"
        label = label or (parent.label if parent else None)
        declared.append(Declared(kind, name, label, "\n    ".join([header, *body]), annotation, arguments))
    return declared


def union_of(declared: list[Declared]) -> str:
    return f"Union[{', '.join(each.annotation for each in declared)}]"


def program_of(declared: list[Declared]) -> str:
    lines = [PRELUDE, *(each.source for each in declared)]
    lines.append(f"EVENTS = [{', '.join(each.instance for each in declared)}]")
    lines.append(f"ALL, ALL_BUT_LAST = {union_of(declared)}, {union_of(declared[:-1])}")
    return "\n".join(lines)


@contextlib.contextmanager
def imported(source: str) -> Iterator[Any]:
    module = sys.modules["generated"] = types.ModuleType("generated")
    try:
        exec(source, vars(module))
        yield module
    finally:
        del sys.modules["generated"]


def shares_a_tag(declared: list[Declared]) -> bool:
    tags = [each.label for each in declared if each.kind == "struct" and each.label]
    return len(tags) != len(set(tags))


@WITH_FIXTURES
@given(declarations())
def test_union_is_refused_or_each_event_reads_back_as_its_class(declared: list[Declared]) -> None:
    with imported(program_of(declared)) as program:
        if shares_a_tag(declared):
            with pytest.raises(TypeError, match="same tag"):
                journal.open(":memory:", events=program.ALL)
            return
        with journal.open(":memory:", events=program.ALL) as j:
            j.append_all("s", [(str(number), event) for number, event in enumerate(program.EVENTS)])
            assert [each.data for each in j.read()] == program.EVENTS
            assert list(j.store.verify(deep=True)) == []


@WITH_FIXTURES
@given(declarations())
def test_added_type_does_not_take_named_events(
    tmp_path_factory: pytest.TempPathFactory, declared: list[Declared]
) -> None:
    *old, added = declared
    assume(not shares_a_tag(declared) and (len(old) > 1 or old[0].label))
    path = tmp_path_factory.mktemp("journal")
    with imported(program_of(declared)) as program:
        with journal.open(path, create=True, events=program.ALL_BUT_LAST) as j:
            j.append_across([(str(number), "1", event) for number, event in enumerate(program.EVENTS[:-1])])
        with journal.open(path, events=program.ALL) as j:
            for number, each in enumerate(old):
                try:
                    assert next(j.read(str(number))).data == program.EVENTS[number]
                except InvalidOperationError:
                    has_its_name = added.name == each.name or (each.label and added.label == each.label)
                    assert has_its_name or (len(old) == 1 and ": str = 'a'" in added.source)
                    assert list(j.store.verify(deep=True))
