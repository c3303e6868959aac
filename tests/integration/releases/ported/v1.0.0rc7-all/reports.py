"""The spelling of the saved reports."""


def reported_action(entry):
    """Return the name of an operator's action as the reports have it, which say "skip" for "park"."""
    return entry.action.replace("park", "skip")
