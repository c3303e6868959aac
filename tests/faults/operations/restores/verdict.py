"""The verdict on a drill, by the provider's record.

The operator decides correctly, so each effect must be delivered once, and no order may be both shipped and refunded.
"""

from collections import Counter
from dataclasses import dataclass

from tests.faults.operations.restores.provider import BLIND_KINDS, KILLS, Order, opposite


@dataclass
class Result:
    """What a drill has left. Each of `decisions` is an effect's name, why it needed one, and the operator's choice."""

    effects: list[Order]
    deliveries: Counter[str]
    decisions: list[list[str]]
    faults: list[list[str]]
    sent_early: set[str]
    held_streams: int

    def harms(self) -> list[tuple[str, Order]]:
        """Return each effect that was repeated or lost, contradicted an earlier one, or was sent early.

        An effect is early if it was sent before the confirmation, or while its stream was held.
        """
        ranks = {name: rank for rank, name in enumerate(self.deliveries)}
        found = []
        for effect in self.effects:
            count = self.deliveries[effect.name]
            other = opposite(effect.name)
            if count > 1:
                found.append(("repeated", effect))
            if effect.name in self.sent_early:
                found.append(("early", effect))
            if other in ranks:
                if count and ranks[other] < ranks[effect.name]:
                    found.append(("contradicted", effect))
            elif not count and effect.action != "refund":  # An order with neither counts once, as a lost shipment.
                found.append(("lost", effect))
        return found

    def violations(self, *, has_logs: bool) -> list[tuple[str, Order]]:
        """Return the harms that the guarantees do not allow."""
        return [each for each in self.harms() if not self._is_known_limit(*each, has_logs=has_logs)]

    def totals(self) -> Counter[str]:
        totals = Counter(effects=len(self.deliveries), kills=sum(fault in KILLS for _, fault in self.faults))
        totals.update(harm for harm, _ in self.harms())
        totals["decisions"] = len(self.decisions)
        totals["held streams"] = self.held_streams
        return totals

    def _is_known_limit(self, harm: str, effect: Order, *, has_logs: bool) -> bool:
        if harm == "repeated":
            return not has_logs and effect.kind in BLIND_KINDS
        # If a kill loses the line of a declined shipment, the logs show only that the shipment has started.
        lacks_line = effect.action == "ship" and [effect.name, "kill-unlogged"] in self.faults
        if harm == "contradicted":
            return lacks_line
        if harm == "lost":
            # After a crash, a lookup that is too broad loses an effect even without a restore.
            was_killed = any([name, "kill-before"] in self.faults for name in (effect.name, opposite(effect.name)))
            return effect.kind == "customer" and (was_killed or lacks_line or not has_logs)
        return False
