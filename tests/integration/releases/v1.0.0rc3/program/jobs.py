"""Jobs in every state. No cursor is saved, and the app has no reducer."""

import asyncio
from datetime import datetime

import arguments
from common import *
from journal import Accepted, App, Cancelled, EffectFailedError, EffectUncertainError, Retry, RetryAfter, errors
from journal.admin import Admin
from journal.testing import fast_forward

app = App(
    LOCATION,
    concurrency=16,
    retention=HOUR if IS_FIRST_RUN else None,
    enc_hook=arguments.enc_hook,
    dec_hook=arguments.dec_hook,
    **OPTIONS,
)
LATER = Retry(initial=60, jitter=False)
one_call = app.limit("one-call", concurrency=1)
one_job = app.limit("one-job", concurrency=1)
hourly = app.limit("hourly", rate=(1, HOUR))
throttle = app.limit("throttle", concurrency=5)
nesting = app.limit("nesting", concurrency=1)
inner_rate = app.limit("inner-rate", concurrency=1, rate=(5, HOUR))


def declare(name, function=perform, lookup=True, retry=LATER, **options):
    @app.effect(name=name, retry=retry, **options)
    def effect(what: str) -> str | None:
        return function(what)

    if lookup:
        effect.reconcile(lambda: find())
    return effect


def decline(what):
    send(what, "declined")
    raise PermissionError("card declined")


def back_off(what):
    if IS_FIRST_RUN:
        send(what, "lost")
        raise RetryAfter(HOUR)
    return send(what)


mail = declare("mail")
welcome = declare("welcome", once_per=lambda what: what)
EFFECTS = {
    "mail": mail,
    "welcome": welcome,
    "idempotent": declare("idempotent", perform_idempotently, lookup=False, idempotent="forever"),
    "window": declare("window", perform_idempotently, lookup=False, idempotent=DAY),
    "timed": declare("timed", run_timeout=HOUR),
    "blind": declare("blind", lookup=False),
    "single": declare("single", retry=Retry(attempts=1)),
    "paused": declare("paused"),
    "eager": declare("eager", retry=Retry(initial=0), grace=HOUR),
    "declined": declare("declined", decline, permanent=PermissionError),
    "exclusive": declare("exclusive", limit=one_call),
    "rated": declare("rated", limit=hourly.by(lambda what: what.split()[0])),
    "throttled": declare("throttled", back_off, limit=throttle),
}
optional = declare("optional", lookup=False, on_uncertain="continue")
doubtful = declare("doubtful", lookup=False, on_uncertain="raise")
renamed = declare("renamed", once_per=lambda what: "one key")


@app.effect
async def mail_async(what: str) -> str:
    return await asyncio.to_thread(perform, what)


mail_async.reconcile(lambda: find())


@app.step
def compute(what: str) -> str:
    return note(what)


@app.step
def now() -> int:
    return clock.now


@app.handler(labels=lambda what: {"effect": what.split()[0]}, priority=lambda what: len(what) % 2)
def call(what: str) -> str | None:
    """Call the effect that the first word names."""
    compute(f"before {what}")
    return EFFECTS[what.split()[0]](what)


@app.handler
def purchase(line: arguments.Line) -> str:
    mail(f"confirm {line.item}")
    app.wait_for("go")
    return mail(f"ship {line.item} for {line.price}")


# Waits


@app.handler
def sleeper(what: str) -> int:
    for number in range(2):
        mail(f"{what} {number}")
        app.sleep("nap", HOUR)
    return now()


@app.handler
def reader(what: str) -> list:
    values = [app.wait_for("value", timeout=5 * HOUR, default="timeout") for _ in range(3)]
    return [*values, now()]


@app.handler
def waiter(what: str) -> str:
    app.wait_for("go")
    return mail(what)


@app.handler
def parent(how: str) -> list[str]:
    children = [call.submit(f"mail {how}", id=f"{how}/1"), *waiter.submit_all([(f"{how}/2", f"child {how}")])]
    if how == "all":
        app.wait_all("children", children)
    if how == "any":
        app.wait_any("first", [children[1], "stop"])
    return [child.result() for child in children]


@app.handler
def inbox(what: str) -> None:
    """Leave all messages unread, so that the report has their generated IDs."""
    app.sleep("long", 20 * HOUR)


@app.step(retry=LATER)
def notify() -> None:
    inbox.job("inbox").deliver("from a step", 1)
    if IS_FIRST_RUN:
        raise ConnectionError


@app.handler
def sender(what: str) -> list[bool]:
    results = [app.patched("old"), inbox.job("inbox").deliver("from a handler", 1)]
    results.append(waiter.job("victim").cancel("not needed"))
    results.append(call.job("mail completed").retry())
    notify()
    return [*results, inbox.job("inbox").deliver("from a handler", 2)]


@app.handler
async def gatherer(what: str) -> list:
    async def branch(name):
        await mail_async(f"first {name} of {what}.")
        await app.sleep_async(name, 0 if "killed" in what else HOUR)
        return await mail_async(f"second {name} of {what}.")

    first = await asyncio.gather(branch("a"), branch("b"), asyncio.to_thread(compute, f"thread of {what}"))
    return [*first, *await asyncio.gather(mail_async(f"last of {what}."), mail_async(what))]


# Failures


@app.handler(retry=LATER, permanent=LookupError)
def trouble(kind: str) -> str:
    compute(f"trouble {kind}")
    if kind == "failed":
        raise LookupError("no such customer")
    if kind == "retry" and IS_FIRST_RUN:
        raise ConnectionError
    if kind == "storage-error" and IS_FIRST_RUN:
        raise errors.JournalFullError("jobs.journal", "the disk is full")
    if kind == "conflict":
        renamed("another value" if IS_FIRST_RUN else "first value")
    if kind == "diverged":
        mail("new path" if bad_deployment else "old path")
        app.wait_for("replay")
    if kind == "code-changed":
        app.wait_for("text", returns=int if bad_deployment else str)
        app.wait_for("replay")
    if kind == "handled":
        optional("optional response-lost")
        try:
            doubtful("doubtful response-lost")
        except EffectUncertainError:
            mail("after doubt")
        try:
            EFFECTS["declined"]("first card")
        except EffectFailedError:
            mail("second card")
        app.wait_for("go")
    return mail(f"after {kind}")


bad_deployment = []


@app.handler(labels=lambda what: {"ratio": str(1 / (not IS_FIRST_RUN))})
def invalid(what: str) -> str:
    return mail(what)


# Cancellation

book = declare("book")
unbook = declare("unbook")


@app.handler(cleanup=[unbook])
def trip(what: str) -> None:
    booked = []
    try:
        for part in ("flight", "hotel", "car"):
            book(f"book {part} for {what}.")
            booked.append(part)
        app.wait_for("payment")
        mail(f"ticket for {what}")
    except Cancelled:
        for part in booked:
            unbook(f"unbook {part} for {what}" + ("" if part == "hotel" else "."))
            if what == "cleanup-sleeps":
                app.sleep("between", HOUR)
        raise


@app.handler(cleanup=[unbook])
def rental(what: str) -> None:
    """Get `Cancelled` from an effect that waits for its retry, and clean up in `finally`."""
    book(f"book {what}")
    try:
        mail(f"abandoned {what} refused")
    finally:
        unbook(f"unbook {what} refused")


@app.handler(cleanup=[unbook])
def cruise(what: str) -> None:
    """Get `Cancelled` while waiting for a job, which finishes during the cleanup."""
    book(f"book {what}")
    try:
        waiter.submit("visa", id="visa").result()
        mail(f"ticket for {what}")
    except Cancelled:
        app.sleep("before-refund", HOUR)
        unbook(f"unbook {what}")
        raise


@app.effect
async def unbook_async(what: str) -> str:
    return await asyncio.to_thread(perform, what)


unbook_async.reconcile(lambda: find())


@app.handler(cleanup=[unbook_async])
async def tour(what: str) -> None:
    booked = []

    async def book_part(part):
        await mail_async(f"book {part} for {what}.")
        booked.append(part)

    try:
        async with asyncio.TaskGroup() as group:
            for part in ("bus", "guide", "tent"):
                group.create_task(book_part(part))
        await app.wait_for_async("payment")
    except* Cancelled:
        for part in sorted(booked):
            await unbook_async(f"unbook {part} for {what}" + ("" if part == "guide" else "."))
            if what == "cleanup-sleeps":
                await app.sleep_async("between", HOUR)
        raise


# Calls that are repeated with the same `once_per` key

inner_limited = declare("inner_limited", once_per=lambda what: what, limit=[nesting, inner_rate])


@app.step(once_per=lambda what: what)
def inner_step(what: str) -> str:
    return note(what)


@app.step
def outer_step(what: str) -> str:
    return what


def send_outer(what):
    return send(f"outer {what}")


NESTED = {
    "plain": (declare("outer", send_outer), welcome),
    "once-per": (declare("outer_once", send_outer, once_per=lambda what: what), welcome),
    "limit": (declare("outer_limited", send_outer, limit=nesting), inner_limited),
    "step": (outer_step, inner_step),
}


@app.handler
def nested(what: str) -> list[str]:
    outer, inner = NESTED[what.split()[0]]
    inner(f"inner {what}")
    result = outer(what)
    if what == "plain completed":
        return [result]
    app.wait_for("go")
    return [result, inner(f"inner {what}"), inner(f"later {what}")]  # The first of these keys is already used.


# Compared arguments


def typed(decorator, report, name, annotation):
    def function(value: annotation, when: str, default: int = 1) -> str:
        return report(f"{name} {when}")

    return decorator(name=name)(function)


TYPED = [(typed(app.effect, send, f"send_{name}", kind), value) for name, (kind, value) in arguments.STORED.items()]
for name, (kind, value) in {"long": arguments.STORED["long"], **arguments.UNSTORED}.items():
    TYPED.append((typed(app.step, note, f"step_{name}", kind), value))


@app.effect(match=["account", "token"], exclude=["token", "client"])
def pay(account: int, what: str, token: str, client: object) -> str:
    return send(what)


@app.effect(once_per=lambda customer, year: (customer, year))
def bill(customer: arguments.UUID, year: int, line: arguments.Line) -> str:
    return send(f"bill {year}")


@app.effect
def variadic(*parts: str, **counts: int) -> str:
    return send(" ".join(parts))


@app.handler
def compare(what: str) -> None:
    """Make each call after the upgrade too, because a replay can match a recorded call whose digest has changed."""
    for when in ("before", "after"):
        for function, value in TYPED:
            function(value, when)
        for number in range(2):
            pay(7, f"equal call {number} {when}", "a token", object())
        bill(arguments.UUID(int=7), 2026, arguments.Line("tea"))
        variadic("variadic", when, b=1, a=2)
        if when == "before":
            app.wait_for("go")


# Order, limits and schedules


@app.step
def earlier_entries() -> list[str]:
    return [request["what"] for request in requests() if request["what"].startswith("entry")]


@app.handler(ordered_by=lambda what: ("account", 7))
def ordered(what: str) -> list[str]:
    if what == "entry 1":
        app.sleep("first", HOUR)
    mail(what)
    return earlier_entries()


@app.handler(ordered_by=lambda what: "document", debounce=HOUR)
def debounced(what: str) -> str:
    return mail(what)


@app.handler(limit=one_job.by(lambda what: "group"))
def limited(what: str) -> str:
    return mail(what)


@app.handler
def held(what: str) -> str:
    return mail(what)


@app.step
def slow_step() -> str:
    hang()
    return note("slow step")


@app.handler
def stepper(what: str) -> str:
    return slow_step()


@app.schedule("0 2 * * *", timezone="Europe/Berlin")
def nightly(at: datetime) -> None:
    mail(f"nightly {at.isoformat()}")


@app.schedule(12 * HOUR, missed="all", overlap=False)
def regular(at: datetime) -> None:
    app.sleep("settle", 60)
    mail(f"regular {at.isoformat()}")


def submit(handler, *names):
    handler.submit_all((name, name) for name in names)


def start():
    admin = Admin(app.journal)
    submit(call, "mail expired", "welcome expired")
    app.recover()
    clock.advance(DAY)
    submit(call, "mail completed", "mail erased", "rated 1")
    submit(waiter, "message", "victim", "delivered")
    submit(inbox, "inbox")
    app.recover()
    admin.erase("call", "mail erased", **OPERATOR)
    admin.pause("effect", "paused", **OPERATOR)
    admin.pause("handler", "held", **OPERATOR)
    renamed("first value")

    submit(call, "mail refused", "mail request-lost", "mail response-lost", "window response-lost", "single refused")
    submit(call, "blind response-lost", "blind request-lost", "paused 1", "declined 1", "rated 2", "throttled 1")
    submit(call, "eager request-lost")
    call.submit("mail delayed", id="mail delayed", delay=HOUR)
    purchase.submit(arguments.Line("coffee"), id=arguments.UUID(int=1))
    for handler, name in [(sleeper, "sleeper"), (reader, "reader"), (sender, "sender"), (gatherer, "gatherer")]:
        submit(handler, name)
    submit(invalid, "invalid")
    submit(compare, "types")
    submit(held, "held")
    submit(parent, "one", "any", "all")
    submit(trouble, "failed", "retry", "storage-error", "conflict", "diverged", "code-changed", "handled")
    submit(rental, "bike")
    submit(cruise, "cabin")
    for saga in (trip, tour):
        submit(saga, "paid", "cancelled-later", "requested", "cleanup-sleeps", "killed-after", "cleaned-up")
    submit(ordered, "entry 1", "entry 2")
    submit(debounced, "draft 1", "draft 2")
    submit(nested, *NESTED, "plain completed")
    reader.job("reader").deliver("value", "first", id="1")
    trouble.job("code-changed").deliver("text", "text")
    inbox.job("inbox").deliver("from outside", 1)
    app.recover()

    bad_deployment.append(True)
    trouble.job("diverged").deliver("replay")
    trouble.job("code-changed").deliver("replay")
    rental.job("bike").cancel("rain")
    cruise.job("cabin").cancel("rain")
    for saga in (trip, tour):
        saga.job("cleanup-sleeps").cancel("rain")
        saga.job("cleaned-up").cancel("rain")
    run_until_it_hangs(lambda: welcome("welcome killed-after"))
    submit(call, "welcome killed-after")
    app.recover()

    # The last of these jobs takes the worker's last slot, so that all later work stays pending.
    with app.worker(0, concurrency=11):
        submit(call, "exclusive killed-after")
        submit(limited, "limited killed-before")
        until(lambda: len(hanging) == 3)
        submit(call, "exclusive 2")
        submit(limited, "limited 2")
        until(lambda: call.job("exclusive 2").info().reason == limited.job("limited 2").info().reason == "limit")
        submit(call, "mail killed-before", "mail killed-after", "idempotent killed-after", "blind killed-after")
        submit(call, "timed killed-before")
        submit(stepper, "stepper")
        submit(gatherer, "gatherer killed-after")
        trip.job("killed-after").cancel("rain")
        tour.job("killed-after").cancel("rain")
        until(lambda: len(hanging) == 12)
        trip.job("requested").cancel("rain")
        tour.job("requested").cancel("rain")
        waiter.job("delivered").deliver("go")
        submit(call, "mail pending")
        time.sleep(0.5)  # Let the other branch of the gather finish.
        if IS_POSTGRES:
            with transaction() as connection:
                call.submit("mail outbox", id="mail outbox", connection=connection)
                inbox.job("inbox").deliver("from the outbox", 1, connection=connection)
        kill()


def finish():
    admin = Admin(app.journal)
    # Clients repeat their requests.
    submit(call, "mail expired", "mail completed", "mail pending")
    purchase.submit(arguments.Line("coffee"), id=arguments.UUID(int=1))
    reader.job("reader").deliver("value", "first", id="1")
    inbox.job("inbox").deliver("from outside", 1)

    submit(ordered, "entry 3")
    submit(debounced, "draft 3")
    submit(call, "rated 3", "throttled 2")
    reader.job("reader").deliver("value", "second", id="2")
    fast_forward(app, clock, until=600)
    still_waiting = sorted(f"{job.handler}/{job.id}: {job.reason}" for job in app.jobs(status="waiting"))

    admin.resume("effect", "paused", **OPERATOR)
    admin.resume("handler", "held", **OPERATOR)
    for name in ("blind response-lost", "blind killed-after", "blind request-lost"):
        record = app.journal.record(call.job(name).info().key)
        outcome = NotPerformed("not found") if name == "blind request-lost" else Accepted(name)
        admin.resolve(record.key, outcome, expected_position=record.position, **OPERATOR)
    call.job("declined 1").cancel("no other card")
    call.job("single refused").retry()
    invalid.job("invalid").retry()
    for name in ("conflict", "diverged", "code-changed"):
        trouble.job(name).retry()
    for saga in (trip, tour):
        saga.job("paid").deliver("payment")
        saga.job("cancelled-later").cancel("snow")
    for handler in (purchase, waiter, trouble, nested, compare):
        for job in list(app.jobs(handler=handler, status="waiting")):
            handler.job(job.id).deliver("go")
    fast_forward(app, clock, until=DAY)
    labelled = sorted(job.id for job in app.jobs(labels={"effect": "rated"}))
    children = sorted(job.id for job in app.jobs(parent=("parent", "all")))
    app.close()
    return {"still_waiting": still_waiting, "labelled": labelled, "children": children}
