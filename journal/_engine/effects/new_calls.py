"""Validates an effect's key and functions, before anything is recorded or run."""

from __future__ import annotations

from journal._base.codec.keys import encode_key
from journal._base.format.records import AT_MOST_ONCE, IDEMPOTENT
from journal._base.format.tables import EFFECTS, NAME_BYTES_MAX, shorten
from journal._base.primitives.requests import Context
from journal._base.primitives.validation import check_function, check_lookup
from journal._engine.effects.calls import EffectCall, RetryFailed
from journal._engine.effects.options import EffectOptions
from journal._engine.effects.origins import DIRECT_CALL, Origin
from recovery import Intent


def new_call(
    ctx: Context,
    intent: Intent,
    options: EffectOptions,
    retry_failed: RetryFailed = True,
    *,
    origin: Origin = DIRECT_CALL,
) -> EffectCall:
    """Validate an effect's key and functions, and take the fingerprint of its request."""
    key, request, returns = intent.key, intent.request, intent.returns
    encoded_key = encode_key(key)
    check_function(intent.run, "run", (), ctx.is_async)
    lookup = None
    reconciles_by_repeat = False
    if intent.reconcile == "repeat":
        check_repeat(options, f"effect {intent.key!r}")
        reconciles_by_repeat = True
    elif intent.reconcile is not None:
        check_lookup(intent.reconcile, ctx.is_async)
        lookup = intent.reconcile
    can_give_up = intent.give_up_if is not None or intent.give_up_after is not None
    if can_give_up:
        _check_giving_up(intent, options, is_async=ctx.is_async)
    if intent.on_permanent_failure is not None:
        _check_handler(intent, can_fail=can_give_up or bool(options.permanent), is_async=ctx.is_async)
    if type(retry_failed) is not bool:
        check_function(retry_failed, "retry_failed", ("record",), ctx.is_async)
    return EffectCall(
        ctx=ctx,
        intent=intent,
        lookup=lookup,
        reconciles_by_repeat=reconciles_by_repeat,
        options=options,
        key=key,
        encoded_key=encoded_key,
        row_key=EFFECTS + (encoded_key if len(encoded_key) <= NAME_BYTES_MAX else shorten(encoded_key)),
        request=None if request is None else ctx.codec.fingerprint(request),
        returns=ctx.codec.json if returns is None else ctx.codec.of(returns, "returns"),
        retry_failed=retry_failed,
        can_give_up=can_give_up,
        may_be_limited=options.provider is not None and ctx.rates.may_limit(options.provider, ctx.monotonic()),
        origin=origin,
    )


def check_repeat(options: EffectOptions, subject: str) -> None:
    """Raise `ValueError` unless the options of an effect allow reconcile="repeat"."""
    if options.guarantee is AT_MOST_ONCE:
        raise ValueError(
            f"{subject} has reconcile='repeat', which is only safe while the provider remembers its key. "
            "Use an Intent, a Step or an Undo that says for how long that is, as in idempotent=timedelta(hours=23)."
        )


def _check_giving_up(intent: Intent, options: EffectOptions, *, is_async: bool) -> None:
    if intent.give_up_if is not None:
        advice = "Pass a function such as lambda: j.load(event.stream).state.is_cancelled."
        check_function(intent.give_up_if, "give_up_if", (), is_async, advice=advice)
    # Without giving up, a repeat would settle such an effect. With it, every timeout could need an operator.
    has_plan_for_doubt = intent.reconcile is not None or intent.on_uncertain is not None
    if options.guarantee is IDEMPOTENT and not has_plan_for_doubt:
        raise ValueError(
            f"if effect {intent.key!r} gives up after a timeout, nobody will know whether it happened. Pass reconcile= "
            "with a lookup to find out. Otherwise, add on_uncertain='stop' to wait for an operator, or "
            "on_uncertain='continue' if the outcome doesn't matter, as for a question to an LLM. If the provider "
            "answers a repeated request with the outcome of the first, and your cancellation undoes the effect, pass "
            "reconcile='repeat', which sends it again although it is unwanted."
        )


def _check_handler(intent: Intent, *, can_fail: bool, is_async: bool) -> None:
    check_function(intent.on_permanent_failure, "on_permanent_failure", ("error",), is_async, may_yield=True)
    if not can_fail:
        raise ValueError(
            f"the on_permanent_failure of effect {intent.key!r} would never be called. "
            "List the exceptions that are permanent failures in permanent=, or pass give_up_if= or give_up_after=."
        )
    # An effect that can always be repeated is never passed while in doubt, so no later effect precedes its handler.
    if intent.on_uncertain == "continue" and intent.idempotent != "forever":
        raise ValueError(
            f"effect {intent.key!r} has both on_permanent_failure and on_uncertain='continue', which could compensate "
            "for it after the later effects have run. If it only asks a question and changes nothing, pass "
            "idempotent='forever'. Otherwise, remove one of the two options."
        )
