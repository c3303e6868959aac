"""The short form of the restore checklist, which the commands and the web interface show."""

from typing import Final

RESTORE_STEPS: Final = (
    "List the lost requests with a dry run of the confirmation.",
    "Save any lost data that your read models still have, and rebuild them.",
    "Start the service, but don't admit new requests.",
    (
        "Repeat the lost requests in order, including timer events and operator commands, with their original keys, "
        "IDs, content and actor. If one is refused, leave it and the later requests of its stream for the next round."
    ),
    (
        "Pause any consumer that should still be paused. If a request that you left for the next round would move or "
        "cancel a timer, such as a deadline, cancel that timer now so that it can't fire first."
    ),
    "Confirm the restore with the old logs.",
    "Let the consumers catch up, and repeat the remaining requests. Keep doing that until a round adds nothing.",
    "Deal with each effect that is still missing since the restore, and acknowledge it.",
    "Admit new requests.",
)
