"""Generate the state diagrams and decision tables in docs/internals/states.md."""

import pathlib
import re

from journal._base.format.records import Guarantee, Phase
from journal._engine.effects.ledger import IDEMPOTENT_ONLY, OPERATOR_ONLY, TRANSITIONS
from recovery.decisions import CASES, NEGATIVE_ANSWERS

PAGE = pathlib.Path(__file__).parent / "internals" / "states.md"
GENERATED = re.compile(r"(<!-- docs/diagrams.py: ([\w ]+) -->\n).*?(<!-- end -->\n)", re.DOTALL)
"""A generated part of the page: its first line, its name and its last line."""


def diagram(guarantee: Guarantee) -> list[str]:
    """Return a Mermaid diagram with one arrow per transition."""
    lines = ["```mermaid", "stateDiagram-v2"]
    restricted = OPERATOR_ONLY | IDEMPOTENT_ONLY if guarantee is Guarantee.AT_MOST_ONCE else OPERATOR_ONLY
    for before, allowed in TRANSITIONS.items():
        if before is Phase.CLEARED:
            continue  # same as having no record
        for after in sorted(allowed):
            label = ": clear_effect" if after is Phase.CLEARED else ""
            if (before, after) in restricted:
                if after is Phase.INTENT:
                    continue  # `resolve` records only outcomes
                label = ": resolve"
            lines.append(f"    {state(before)} --> {state(after)}{label}")
    return [*lines, "```"]


def state(phase: Phase | None) -> str:
    """Return the diagram node for a phase."""
    return "[*]" if phase in {None, Phase.CLEARED} else Phase(phase).label


def calls() -> list[str]:
    """Return the decision table for a call of an effect."""
    labels = {None: None, False: "no", True: "yes"}
    rows = [[c.phase, labels[c.is_repeatable], labels[c.is_unconfirmed], c.verdict, c.why] for c in CASES]
    return table(["Record", "Repeatable", "Unconfirmed", "Action", "Reason"], rows)


def negative_answers() -> list[str]:
    """Return the decision table for a lookup that finds no proof."""
    texts = {"uncertain": "becomes uncertain", "run": "runs again"}
    rows: list[list[str | None]] = [
        [attempt, *(texts.get(result, f"unresolved (`{result}`)") for result in results)]
        for attempt, results in NEGATIVE_ANSWERS.items()
    ]
    return table(["Last attempt", "The lookup returns `None`", "The lookup raises `NotPerformed`"], rows)


def table(head: list[str], rows: list[list[str | None]]) -> list[str]:
    """Return a Markdown table, with an ellipsis for each wildcard."""
    lines = [head, ["---"] * len(head), *[[cell or "…" for cell in row] for row in rows]]
    return [f"| {' | '.join(cells)} |" for cells in lines]


def renew(text: str) -> str:
    """Replace the generated parts of the page."""
    parts = {
        "at most once": diagram(Guarantee.AT_MOST_ONCE),
        "idempotent": diagram(Guarantee.IDEMPOTENT),
        "calls": calls(),
        "lookups": negative_answers(),
    }
    return GENERATED.sub(lambda match: "\n".join([match[1], *parts[match[2]], "", match[3]]), text)


if __name__ == "__main__":
    PAGE.write_text(renew(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
