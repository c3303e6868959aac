"""The payments of `undeclared`, with an `on_unresolved` that retries interrupted effects and skips failed ones."""

from functools import partial

import undeclared


def policy(intent, record):
    return "skip" if record and record.phase == "failed" else "retry"


finish = partial(undeclared.finish, on_unresolved=policy)
