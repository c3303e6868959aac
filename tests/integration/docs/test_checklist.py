"""Call the effects that "Production checklist" only declares."""

import pathlib
import subprocess
import sys

from tests.integration.docs.pages import ROOT, read_blocks

CALL_TWICE = """
import journal

def intents(event):
    return refunds(event) if event.data == "left" else [renewal(j, event)]

with journal.open(":memory:") as j:
    j.append("bob", "due", op_id="2026-01")
    due = j.append("ann", "due", op_id="2026-01")
    j.append("ann", "left", op_id="cancellation")
    for _ in range(2):
        assert j.recover(0, intents=intents).stopped is None
    print(j.get_effect(due.effect_key("renew")).gave_up, *bank.deliveries().values())
"""


def test_effects_pay_once_and_spare_a_customer_who_has_left(tmp_path: pathlib.Path) -> None:
    blocks = read_blocks(ROOT / "docs/operate/checklist.md")
    examples = "".join(block.text for block in blocks if block.language == "python")
    program = examples + CALL_TWICE

    output = subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, text=True, timeout=120)

    assert output == "Unwanted 1 1\n"
