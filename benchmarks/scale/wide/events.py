"""The features whose cost depends on the model: appends, commands, states, reads, tags and typed results."""

from typing import Any

import journal
from benchmarks.scale.wide.trial import Trial, done, expect, listed

GROWING = "A growing state"


def place(tx: journal.Transaction, stream: str, order: Any) -> None:
    """Load a customer, as a business rule would, and append an order."""
    tx.load(stream)
    tx.append(stream, order)


async def script(trial: Trial) -> None:
    """Fill a journal, and read it back."""
    model = trial.model
    by_coupon = journal.Tag("coupon", model.order, lambda order: model.field(order, "coupon"))
    async with trial.opened(state=model.reducers(), tags=[by_coupon]) as j:
        await _write(trial, j)
    async with trial.opened(state=model.reducers(version=2), tags=[by_coupon]) as j:
        await _read(trial, j, by_coupon)
        await _record_results(trial, j)


async def _write(trial: Trial, j: Any) -> None:
    inputs, size = trial.inputs, trial.size
    operations = inputs.operations(size // 2, "visit-")
    with trial.timed("Appends", "`append`"):
        for stream, op_id, order in operations:
            await done(j.append(stream, order, op_id=op_id))
    batch = [(op_id, order) for _, op_id, order in inputs.operations(size)]
    with trial.timed("Appends", "`append_all`"):
        await done(j.append_all("import", batch))
    operations = inputs.operations(size)
    with trial.timed("Appends", "`append_across`, with states"):
        await done(j.append_across(operations))
    operations = inputs.operations(size // 2)
    with trial.timed("Commands and state", "`execute`"):
        for stream, key, order in operations:
            await done(j.execute(place, stream, order, key=key))
    with trial.timed(GROWING, "`append_all`"):
        await done(j.append_all("wishlist-1", batch[: size // 3]))


async def _read(trial: Trial, j: Any, by_coupon: journal.Tag) -> None:
    size = trial.size
    total = size // 2 * 2 + size * 2 + size // 3
    with trial.timed("Reads", "`read`, the whole log"):
        events = await listed(j.read())
    expect("events in the log", len(events), total)
    with trial.timed("Reads", "`read`, a long stream backwards"):
        found = await listed(j.read("import", backwards=True))
    expect("imported events", len(found), size)
    customers = sorted({event.stream for event in events if event.stream.startswith("customer-")})
    with trial.timed("Reads", "`read`, each short stream"):
        for stream in customers:
            await listed(j.read(stream))
    coupons = sorted({trial.model.field(event.data, "coupon") for event in events})
    with trial.timed("Tags", "`read`, each value"):
        tagged = [await listed(j.read(by_coupon(coupon))) for coupon in coupons]
    expect("tagged events", sum(map(len, tagged)), total)
    with trial.timed("Commands and state", "`load`, each stream from its events"):
        for stream in customers:
            await done(j.load(stream))
    with trial.timed(GROWING, "`load`, from its events"):
        loaded = await done(j.load("wishlist-1"))
    expect("lines in the wishlist", len(trial.model.field(loaded.state, "lines")), size // 3)


async def _record_results(trial: Trial, j: Any) -> None:
    returns = trial.model.order
    results = {key: order for _, key, order in trial.inputs.operations(trial.size // 5)}
    with trial.timed("Effects and steps", "`step`"):
        for key, order in results.items():
            await done(j.step(key, trial.returning(order), returns=returns))
    with trial.timed("Effects and steps", "`effect`"):
        for key, order in results.items():
            await done(j.effect(("quote", key), trial.returning(order), returns=returns))
    with trial.timed("Effects and steps", "`result`"):
        found = {key: await done(j.result(("quote", key), returns=returns)) for key in results}
    expect("results are equal", found == results, expected=True)
