"""Explains a stop at an intent that declares nothing, which is the first stop that most people meet."""

from __future__ import annotations

from typing import Final

from journal._base.codec.keys import decode_key
from journal._base.format.records import IDEMPOTENT
from journal._base.support.masking import mask_credentials
from journal._engine.effects.calls import EffectCall
from journal._engine.effects.options import is_bare
from journal.values import EffectRecord

_ADVICE: Final = (
    "it may have happened, so it won't be sent again. Check with the provider. If it didn't happen, fix the cause and "
    "call this once: `{resolve}`. If it did, pass journal.Accepted(result) as the outcome instead. "
    "With idempotent=timedelta(hours=23), the journal would have retried it, which is only safe if the provider "
    "ignores repeats. With reconcile=, it would have asked your lookup."
)


def advice_for(call: EffectCall, record: EffectRecord | None) -> str | None:
    """Return what to do about a bare intent's unknown outcome, or `None` if the caller has chosen a policy."""
    if record is None or not is_bare(call.intent) or call.options.guarantee is IDEMPOTENT:
        return None
    arguments = f"{_key_expression(call)}, journal.NotPerformed(), actor='me', reason='checked'"
    if record.attempts > 1:  # It may have been resolved before, and `resolve` then demands the position.
        arguments += f", expected_position={record.position}"
    # A journal in memory is out of the command line's reach, so the advice is a call in Python.
    if call.ctx.is_async:
        return _ADVICE.format(resolve=f"await asyncio.to_thread(j.admin.resolve, {arguments})")
    return _ADVICE.format(resolve=f"j.admin.resolve({arguments})")


def _key_expression(call: EffectCall) -> str:
    """Return Python code for an effect's key that is still correct after the message has been masked."""
    literal = repr(decode_key(call.encoded_key))
    return literal if mask_credentials(literal) == literal else "settled.stopped.key"
