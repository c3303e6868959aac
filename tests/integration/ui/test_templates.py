"""The templates only show what was decided elsewhere, so that they can't disagree with the command line."""

from collections.abc import Iterator

import pytest
from jinja2 import nodes

from journal.ui.rendering import TEMPLATES

OFFERING_MACROS = {"action_form", "action_link", "pause_link", "choice", "group_form", "remedy_row"}
DECIDED_ELSEWHERE = {"offers", "form", "allow_writes"}


def parse(name: str) -> nodes.Template:
    assert TEMPLATES.loader
    return TEMPLATES.parse(TEMPLATES.loader.get_source(TEMPLATES, name)[0])


def within(node: nodes.Node) -> Iterator[nodes.Node]:
    yield node
    yield from node.find_all(nodes.Node)


def compared_reasons(template: nodes.Template) -> list[int]:
    """Return the lines that compare a reason, look something up by it, or pass its name to a filter."""
    deciding = [*template.find_all((nodes.Compare, nodes.Test, nodes.Getitem, nodes.Assign))]
    compared = [each for node in deciding for each in within(node) if getattr(each, "attr", None) == "reason"]
    named = [each for each in template.find_all(nodes.Const) if each.value == "reason"]
    return sorted({each.lineno for each in compared + named})


def called_macro(node: nodes.Node) -> str | None:
    return getattr(node.node, "attr", getattr(node.node, "name", None)) if isinstance(node, nodes.Call) else None


def is_offer(node: nodes.Node) -> bool:
    return called_macro(node) in OFFERING_MACROS


def decided_offers(template: nodes.Template) -> list[int]:
    """Return the lines whose own condition stands directly around a form, a choice or a link to one."""
    conditions = [each.args[4] for each in within(template) if called_macro(each) == "action_form" and each.args[4:]]
    conditions += [node.test for node in template.find_all(nodes.CondExpr) if is_offer(node.expr1)]
    conditions += [
        node.test
        for node in template.find_all((nodes.If, nodes.For))
        if any(is_offer(child) for statement in node.body for child in statement.iter_child_nodes())
    ]
    return [each.lineno for each in filter(None, conditions) if not is_decided_elsewhere(each)]


def is_decided_elsewhere(condition: nodes.Node) -> bool:
    if isinstance(condition, nodes.Getattr | nodes.Getitem | nodes.Not):
        return is_decided_elsewhere(condition.node)
    if isinstance(condition, nodes.And):
        return all(map(is_decided_elsewhere, condition.iter_child_nodes()))
    return isinstance(condition, nodes.Name) and condition.name in DECIDED_ELSEWHERE


@pytest.mark.parametrize("name", TEMPLATES.list_templates())
def test_template_neither_compares_a_reason_nor_decides_an_offer(name: str) -> None:
    assert (compared_reasons(parse(name)), decided_offers(parse(name))) == ([], [])


@pytest.mark.parametrize(
    "source",
    [
        '{% if cursor.reason == "waiting" %}{% endif %}',
        '{{ cursors|selectattr("reason")|list }}',
        '{{ {"hung": "Restart it"}[problem.reason] }}',
        '{% if cursor.retry_at %}{{ controls.choice("retry") }}{% endif %}',
        "{{ controls.pause_link(name) if cursor.kind }}",
        '{% call controls.action_form("Park", "Park", target, 1, offers.park and is_stuck) %}{% endcall %}',
    ],
)
def test_check_finds_a_template_that_decides(source: str) -> None:
    template = TEMPLATES.parse(source)
    assert compared_reasons(template) + decided_offers(template) == [1]
