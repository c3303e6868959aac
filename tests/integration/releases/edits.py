"""The edits that the program of each release needs in order to run on the current version.

Users have to make the same edits, so docs/operate/upgrade.md must describe each of them.
"""

from typing import NamedTuple


class Edit(NamedTuple):
    """Replaces the only occurrence of `old` in a file of the program."""

    file: str
    old: str
    new: str


class Rename(NamedTuple):
    """Replaces every occurrence of `old` in all files of the program. Renames are applied after the edits."""

    old: str
    new: str


RENAMES: dict[str, list[Rename]] = {
    "v0.7": [
        Rename(".operation", ".data"),
        Rename("operation=", "events="),
        Rename('{"operation": ', '{"events": '),  # the options of `open`
        Rename(', "operation": ', ', "data": '),  # an import row
    ],
}

EDITS: dict[str, list[Edit]] = {
    "v0.7": [
        Edit(
            "consumers.py",
            (
                'options["on_unresolved"] = lambda intent, record: '
                '"pass" if record and record.phase == "failed" else "retry"'
            ),
            "",
        ),
        Edit("consumers.py", 'seen["passed"] = Admin(j).status().passed', ""),
        Edit("events.py", 'seen["passed_effects_run"] = j.recover(0, intents=intents, stream="letters").ran', ""),
        Edit("consumers.py", "pure=True", "copy=False"),
        # A held call has no record.
        Edit("held.py", "app.journal.record(job.key).reason", "(app.journal.record(job.key) or job).reason"),
        # The handler's successor has new job IDs, so the client must not repeat its request.
        Edit("jobs.py", '@app.handler("orders")', '@app.handler(name="order_2")'),
        Edit(
            "jobs.py",
            '"mail pending")\n    order.submit(arguments.Line("tea"), id=arguments.UUID(int=1))',
            '"mail pending")',
        ),
        Edit("service.py", "@app.handler(on=Order.Created,", "@app.reaction(Order.Created,"),
        Edit("service.py", "@app.handler(on=Confirmed | Closed,", "@app.reaction(Confirmed | Closed,"),
        # The operator answers the held job, and then resolves the logged call that it has taken.
        Edit(
            "window.py",
            '    for job in list(app.jobs(status="parked")):',
            '    call.job("blind changed").retry(accept_changes=True)\n'
            "    fast_forward(app, clock, until=60)\n"
            '    for job in list(app.jobs(status="parked")):',
        ),
    ],
}
