"""A PostgreSQL server that can fail over."""

import contextlib
import shutil

from tests.support.network import Proxy
from tests.support.postgres import Cluster, sql, wait_for_row


class ReplicatedServer:
    """A PostgreSQL primary with a synchronous standby. Each client reaches the primary through a proxy of its own."""

    def __init__(self, *, is_lossless: bool) -> None:
        self._query = "?failover=lossless" if is_lossless else ""
        self.log = b""  # of the servers that have been removed
        self._clusters = [Cluster()]
        self._proxies: list[Proxy] = []

    @property
    def primary(self) -> Cluster:
        return self._clusters[0]

    def start(self) -> None:
        # Each standby inherits these settings.
        self.primary.start(
            synchronous_standby_names="*",
            wal_keep_size="64MB",
            wal_retrieve_retry_interval="100ms",
            wal_receiver_status_interval=1,  # A standby becomes synchronous with its next report.
        )
        self.add_standby()

    def close(self) -> None:
        for proxy in self._proxies:
            proxy.close()
        while self._clusters:
            self._remove_primary()

    def connect(self) -> tuple[Proxy, str]:
        """Return a new proxy, and the journal's URL through it."""
        self._proxies.append(proxy := Proxy(self.primary.port))
        return proxy, proxy.url + self._query

    def add_standby(self) -> None:
        self._clusters.append(standby := Cluster(standby_of=self.primary))
        standby.start()
        self.wait_for_standby()

    def wait_for_standby(self) -> None:
        wait_for_row(self.primary.url, "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'")

    def detach_standby(self) -> None:
        """Let the primary commit without a standby. If it has one, that standby falls behind."""
        sql(self.primary.url, "ALTER SYSTEM SET synchronous_standby_names = ''")
        for standby in self._clusters[1:]:
            standby.stop("fast")
        sql(self.primary.url, "SELECT pg_reload_conf()")

    def promote_standby(self) -> None:
        """Crash the primary and replace it. Commits then wait for `add_standby` or `detach_standby`."""
        self._remove_primary()
        if not (self.primary.directory / "postmaster.pid").exists():
            self.primary.start()
        self.primary.promote()
        for proxy in self._proxies:
            proxy.redirect(self.primary.port)

    def _remove_primary(self) -> None:
        cluster = self._clusters.pop(0)
        cluster.stop()
        with contextlib.suppress(FileNotFoundError):  # It never started.
            self.log += (cluster.directory / "server.log").read_bytes()
        shutil.rmtree(cluster.directory)
