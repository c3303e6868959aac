"""How much a status reads. Its counts are cheap, but describing each of the things that it counts is not."""

from __future__ import annotations

from typing import Final

import msgspec


class Depth(msgspec.Struct, frozen=True):
    """The limits of one status. `None` means that there is no limit.

    Attributes:
        listed: The most things that a problem describes, such as effects, timers or lost requests.
        uncertain: The most uncertain effects that are sorted into groups, because each takes several reads.
        continued: The same for continued effects, of which a healthy service may have thousands.
        failed: The most failed effects that are searched for permanent failures, which no index lists.
        losses: The most losses that are compared with a restored journal. Any number of them may be back already.
    """

    listed: int | None = None
    uncertain: int | None = None
    continued: int | None = None
    failed: int | None = None
    losses: int | None = None


QUICK: Final = Depth(listed=10, uncertain=20, continued=10, failed=250, losses=50)
"""For `Admin.status`, which alerts and metrics call all the time."""
THOROUGH: Final = Depth(listed=10, uncertain=500, continued=50, losses=2_000)
"""For a person who is waiting for the answer."""
COMPLETE: Final = Depth()
"""For `journal status --full`."""
