"""`recover` with many workers on LMDB: the cost of keeping each stream in order, and its bounds on memory and time."""

import tempfile
import time
import tracemalloc
from functools import partial
from typing import Any

import journal
from benchmarks.support.measure import RATIO_COLUMN, Options, compare, flush_time, in_rounds, print_table
from benchmarks.support.traffic import EFFECT_SECONDS, WORKERS
from journal import Committed, Intent


def _rate(options: Options, orders: int, **settings: Any) -> tuple[float, int]:
    """Return the events per second, and the number of refunds that started before their charge had ended."""
    charged: set[str] = set()
    early: list[str] = []

    def send(event: Committed) -> None:
        if event.op_id == "refund" and event.stream not in charged:
            early.append(event.stream)
        time.sleep(EFFECT_SECONDS)
        charged.add(event.stream)

    def intents(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("bank"), partial(send, event), idempotent=False)]

    with tempfile.TemporaryDirectory(dir=options.disk) as directory, journal.open(directory, create=True) as j:
        for number in range(orders):
            j.append_all(f"order-{number}", [("charge", 1), ("refund", 1)])
        started = time.perf_counter()
        settled = j.recover("bank", intents=intents, **settings)
        return settled.ran / (time.perf_counter() - started), len(early)


def _print_rates(options: Options) -> None:
    orders = 45 if options.quick else 1_500
    cases = {
        "ordered": partial(_rate, options, orders, concurrency=WORKERS),
        "`concurrency=1`": partial(_rate, options, orders // 30),
        "`ordered_by=None`": partial(_rate, options, orders, concurrency=WORKERS, ordered_by=None),
    }
    results = in_rounds(cases, options.rounds)
    rates = {name: [rate for rate, _ in rounds] for name, rounds in results.items()}
    early = {name: sum(count for _, count in rounds) for name, rounds in results.items()}
    ordered = rates.pop("ordered")
    print_table(
        f"Events per second with `concurrency={WORKERS}`, for {orders:,} streams with a charge and a refund. "
        f"Each effect takes 20 ms. The sequential run has {orders // 30} streams. Logging is off. "
        f"{flush_time(options.disk)} "
        f"In all ordered rounds, {early['ordered']} refunds started before their charge had ended."
        "\nEvery run uses `recover` on LMDB. An ordered run finishes each charge before it starts that stream's"
        " refund, while an unordered run doesn't wait. Higher is better.",
        ["Compared with", "Ordered", "Other", RATIO_COLUMN, "Other: refunds out of order"],
        [[name, *compare(ordered, other), f"{early[name]:,}"] for name, other in rates.items()],
    )


def _instant_effect(event: Committed) -> list[Intent]:
    return [Intent(event.effect_key("bank"), lambda: None, idempotent=False)]


def _print_memory(options: Options) -> None:
    events = 50 if options.quick else 2_500
    with journal.open(options.memory / "memory", create=True) as j:
        for number in range(events):
            j.append("hot", "x" * 100_000, op_id=str(number))
        tracemalloc.start()
        settled = j.recover("bank", intents=_instant_effect, concurrency=WORKERS)
        _, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()
    print(f"\nFor {settled.ran:,} events of 100 kB in one stream, `recover` allocated at most {peak / 1e6:.0f} MB.")


def _print_timeouts(options: Options) -> None:
    def intents(event: Committed) -> list[Intent]:
        time.sleep(0.01)
        return _instant_effect(event)

    timeout = 0.1 if options.quick else 2
    rows = []
    for workers in (1, WORKERS):
        with journal.open(options.disk / f"timeout-{workers}", create=True) as j:
            j.append_all("hot", [(str(number), 1) for number in range(1_000)])
            started = time.perf_counter()
            settled = j.recover("bank", intents=intents, concurrency=workers, timeout=timeout)
            rows.append([str(workers), str(settled.ran), f"{time.perf_counter() - started:.1f}"])
    caption = (
        f"One stream with an `intents` of 10 ms, instant effects and `timeout={timeout}`."
        " This shows whether `recover` returns on time when your `intents` function is slow."
    )
    print_table(caption, ["Workers", "Effects", "Seconds"], rows)


def run(options: Options) -> None:
    """Run the selected cases."""
    for name, print_case in {"rate": _print_rates, "memory": _print_memory, "timeout": _print_timeouts}.items():
        if options.selects(name):
            print_case(options)
