"""Payloads with spaces around their JSON."""

from fractions import Fraction
from pathlib import Path
from typing import Any

import msgspec

import journal


def test_json_from_a_hook_is_stored_without_outer_spaces(tmp_path: Path) -> None:
    hooks: dict[str, Any] = {
        "enc_hook": lambda value: msgspec.Raw(f' "{value}"\n'),
        "dec_hook": lambda cls, text: cls(text),
    }
    with journal.open(tmp_path, events=Fraction, **hooks) as j:
        j.append("shares", Fraction(1, 3), op_id="1")
    assert b',"1/3",' in (tmp_path / "data.mdb").read_bytes()
