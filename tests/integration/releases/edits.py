"""The edits that the program of each release needs in order to run on the current version.

Users have to make the same edits, so docs/production/upgrade.md must describe each of them.
"""

from typing import NamedTuple


class Edit(NamedTuple):
    """Replaces the only occurrence of `old` in a file of the program."""

    file: str
    old: str
    new: str


# The recorded results assume that new work is not looked up after a restore.
_NO_WINDOW = Edit("backup.py", old="confirm_restored()", new="confirm_restored(look_up_for=0)")

EDITS: dict[str, list[Edit]] = {
    "v0.4": [
        # Nested calls move to the handler.
        Edit("jobs.py", old='return inner_step(f"inner {what}")', new="return what"),
        Edit("jobs.py", old='inner(f"inner {what}") + send(', new="send("),
        Edit("jobs.py", old="result = outer(what)", new='inner(f"inner {what}")\n    result = outer(what)'),
        Edit(
            "jobs.py",
            old="    labelled = sorted(",
            new='    for job in list(app.jobs(handler=nested, status="parked")):\n'
            "        nested.job(job.id).retry(accept_changes=True)\n"
            "    app.recover()\n"
            "    labelled = sorted(",
        ),
        # A tool that calls an effect becomes part of the handler.
        Edit("agent.py", old="def pay_back(", new="async def pay_back("),
        Edit("agent.py", old="def refund(", new="async def refund("),
        Edit("agent.py", old="return pay_back(what)  # a nested call", new="return await pay_back(what)"),
        Edit("agent.py", old="Tool(refund)", new="Tool(refund, durable=False)"),
        Edit("agent.py", old='repeatable=["search"]', new='repeatable=["search", "refund"]'),
        Edit(
            "agent.py",
            old="app.close()",
            new='answer.job("nested").retry(accept_changes=True)\n    fast_forward(app, clock)\n    app.close()',
        ),
        # A handler lists its cleanup.
        Edit("jobs.py", old='on_cancel="raise")  # trip', new="cleanup=[unbook])"),
        Edit("jobs.py", old='on_cancel="raise")  # rental', new="cleanup=[unbook])"),
        Edit("jobs.py", old='on_cancel="raise")  # cruise', new="cleanup=[unbook])"),
        Edit("jobs.py", old='on_cancel="raise")  # tour', new="cleanup=[unbook_async])"),
        _NO_WINDOW,
    ],
    "v0.5": [_NO_WINDOW],
}
