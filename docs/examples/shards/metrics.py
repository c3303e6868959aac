"""Reports the open shards to Prometheus, and counts the missing ones."""

from functools import lru_cache

from prometheus_client.core import GaugeMetricFamily

from journal.contrib.prometheus import JournalCollector

# A collector caches slow statistics, so keep it between scrapes.
collector_for = lru_cache(maxsize=1)(JournalCollector)


class ShardCollector:
    def __init__(self, shards):
        self._shards = shards

    def collect(self):
        yield GaugeMetricFamily(
            "shop_shards_missing",
            "Shards that this process has not opened yet.",
            value=len(self._shards.missing()),
        )
        if journals := list(self._shards.journals.values()):
            yield from collector_for(*journals).collect()
