"""The operator, who resolves uncertain effects from the provider's record, and pauses the shop."""

import contextlib
import math
import time
from functools import partial
from typing import Final, NamedTuple

from journal import Accepted, Journal, NotPerformed
from journal.errors import EffectConflictError, EffectInFlightError
from journal.values import EffectRecord
from tests.faults.chaos.faults import Fault, Faults
from tests.faults.chaos.provider import Provider
from tests.faults.chaos.shop import notices, shop
from tests.faults.chaos.shop.site import GRACE, RUN_TIMEOUT, ShopSite
from tests.support.lines import read_lines

ACTOR: Final = "operator"


class UncertainMail(NamedTuple):
    """An attempt of the worker `pid` that has become uncertain. Times are in seconds since the epoch."""

    key: str
    pid: int
    started_at: float
    given_up_at: float


class Operator:
    """Each method can be repeated after an outage.

    Attributes:
        pauses: When the shop was certainly paused.
        needed_without_cause: The uncertain effects that no fault can justify, because they have a lookup.
    """

    def __init__(self, site: ShopSite, provider: Provider) -> None:
        self.pauses = Faults()
        self.uncertain_mails: set[UncertainMail] = set()
        self.needed_without_cause: dict[str, EffectRecord] = {}
        self._site = site
        self._provider = provider

    @property
    def has_paused(self) -> bool:
        return bool(self.pauses) and self.pauses[-1].ended_at == math.inf

    def pause(self, journal: Journal) -> None:
        journal.admin.pause(shop.CURSOR, actor=ACTOR, reason="an incident")
        if not self.has_paused:
            self.pauses.append(Fault("pause", None, time.time()))

    def resume(self, journal: Journal) -> None:
        if self.has_paused:
            self.pauses[-1].ended_at = time.time()
        journal.admin.resume(shop.CURSOR, actor=ACTOR, reason="it is over")

    def resolve_uncertain(self, journal: Journal) -> None:
        for record in list(journal.effects(phase="uncertain")):
            with contextlib.suppress(EffectConflictError, EffectInFlightError):
                self._resolve(journal, record)

    def _resolve(self, journal: Journal, record: EffectRecord) -> None:
        is_notice = record.key[-1] == notices.NOTIFY
        key = str(record.key[2] if is_notice else record.key)
        now = time.time()
        attempts = self._provider.attempts(key)
        receipts = [entry.receipt for entry in attempts if entry.receipt]
        resolve = partial(journal.admin.resolve, record.key, actor=ACTOR, expected_position=record.position)

        if receipts and any(entry.outcome == "declined" for entry in attempts):
            resolve("as-found", reason="the provider declined the repeat of a request that it had carried out")
        elif key.endswith(shop.MAIL):
            *_, intent = (event for event in journal.store.history(key) if event.phase == "intent")
            pids = dict(read_lines(self._site.directory / "owners.jsonl"))
            mail = UncertainMail(key, pids[intent.owner], intent.at.timestamp(), record.last_at.timestamp())
            self.uncertain_mails.add(mail)
            if now > mail.started_at + RUN_TIMEOUT + GRACE:  # Until then, the request could still arrive.
                outcome = Accepted(receipts[0]) if receipts else NotPerformed("not in the provider's record")
                resolve(outcome, reason="checked with the provider")
        else:
            self.needed_without_cause[key] = record
