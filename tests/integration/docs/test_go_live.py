"""Call the effects that "Before you go live" only declares."""

import pathlib
import subprocess
import sys

from tests.integration.docs.pages import ROOT, read_blocks

CALL_TWICE = """
from journal import EffectFailedError

for _ in range(2):
    for effect in (charge, pay_out, refund, capture):
        effect("payment-1")
    renew("bob", "2026-01")
app.journal.append("ann", "left", op_id="cancellation")
try:
    renew("ann", "2026-01")
except EffectFailedError as error:
    print(error.error_type, *bank.deliveries().values())
app.close()
"""


def test_effects_pay_once_and_spare_a_customer_who_has_left(tmp_path: pathlib.Path) -> None:
    blocks = read_blocks(ROOT / "docs/operate/go-live.md")
    examples = "".join(block.text for block in blocks if block.language == "python")
    program = examples.partition("app.close()")[0] + CALL_TWICE

    output = subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, text=True, timeout=120)

    assert output == "Declined 1 1 1 1 1\n"
