"""Settings of pybernetes-store."""

from collections.abc import Iterable
from pathlib import Path

from pybernetes.component.config import option
from pybernetes.primitives.dataclass import dataclass

from .core.check import REQUEST_BYTES_MAX, TXN_OPERATIONS_MAX, Limits
from .core.compaction import Compaction, compaction, parse_duration

REQUEST_BYTES_CEILING = 32 << 20
"""The largest request that members can exchange in one message."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """A member of the store: an etcd-compatible key-value server, replicated with Raft."""

    listen: str = option("127.0.0.1:2379", "address for clients of the etcd v3 API")
    peer_listen: str = option("127.0.0.1:2380", "address for Raft traffic from other members")
    metrics_listen: str = option(
        "",
        "plain HTTP address for /metrics, /health, /livez and /readyz; empty disables it. Without"
        " TLS it may equal --listen",
    )
    name: str = option("store-1", "name of this member in --initial-cluster")
    initial_cluster: tuple[str, ...] = option(
        ("store-1=127.0.0.1:2380",), "all members, as name=host:port of each peer address"
    )
    initial_cluster_token: str = option(
        "", "distinguishes clusters with the same members; used only at the first start"
    )
    initial_cluster_state: str = option(
        "new", "new, or existing to join a running cluster after `member add`"
    )
    advertise_client_urls: tuple[str, ...] = option(
        (), "client URLs shown in the member list; if empty, derived from --listen"
    )
    data_dir: Path = option(
        Path("store-data"), "directory for the Raft log and snapshots; created if missing"
    )
    auto_compaction_mode: str = option(
        "periodic", "unit of --auto-compaction-retention: periodic (time) or revision"
    )
    auto_compaction_retention: str = option(
        "0",
        "history to keep: a duration, a number of hours, or of revisions; 0 disables compaction",
    )
    watch_progress_notify_interval: str = option(
        "5s", "interval of progress notifications on idle watches"
    )
    auth_token_ttl: int = option(300, "seconds after which an unused auth token expires", minimum=0)
    quota_backend_bytes: int = option(
        0, "size limit for keys and their history; 0 means 2 GiB, negative means no limit"
    )
    max_request_bytes: int = option(REQUEST_BYTES_MAX, "maximum size of a request")
    max_txn_ops: int = option(
        TXN_OPERATIONS_MAX, "maximum number of operations in a transaction", minimum=0
    )
    unsafe_no_fsync: bool = option(
        False, "disable fsync; a host crash can lose acknowledged writes"
    )
    tls_ca: Path | None = option(None, "CA certificate that verifies members and clients (PEM)")
    tls_cert: Path | None = option(None, "TLS certificate for members and clients (PEM)")
    tls_key: Path | None = option(None, "private key for --tls-cert (PEM)")

    def __post_init__(self) -> None:
        """Reject invalid limits, and an initial cluster that omits this member."""
        # These two are called only because they raise ValueError for an invalid flag.
        self.compaction()
        self.progress_s()
        if not 0 < self.max_request_bytes <= REQUEST_BYTES_CEILING:
            raise ValueError(
                f"--max-request-bytes: Invalid value: {self.max_request_bytes}: must be at most"
                f" {REQUEST_BYTES_CEILING}"
            )
        if self.initial_cluster_state not in ("new", "existing"):
            raise ValueError(
                f"--initial-cluster-state: Unsupported value: {self.initial_cluster_state!r}:"
                ' supported values: "new", "existing"'
            )
        addresses = self.members()
        if self.name not in addresses:
            raise ValueError(
                f"--name: Invalid value: {self.name!r}: must be in --initial-cluster:"
                f" {', '.join(addresses)}"
            )

    def limits(self) -> Limits:
        """Return the request and quota limits."""
        return Limits(
            request_bytes=self.max_request_bytes,
            txn_operations=self.max_txn_ops,
            quota_bytes=self.quota_backend_bytes,
        )

    def compaction(self) -> Compaction:
        """Return the automatic compaction policy."""
        try:
            return compaction(self.auto_compaction_mode, self.auto_compaction_retention)
        except OverflowError:
            raise ValueError("--auto-compaction-retention: Invalid value: too large") from None

    def progress_s(self) -> float:
        """Return the interval of progress notifications."""
        try:
            return parse_duration(self.watch_progress_notify_interval)
        except ValueError as error:
            raise ValueError(f"--watch-progress-notify-interval: Invalid value: {error}") from None

    def client_urls(self) -> tuple[str, ...]:
        """Return the advertised client URLs."""
        scheme = "https" if self.tls_ca else "http"
        return self.advertise_client_urls or (f"{scheme}://{self.listen}",)

    def members(self) -> dict[str, str]:
        """Return every member's peer address, by name, in order of the names."""
        return members(self.initial_cluster)


def members(initial_cluster: Iterable[str]) -> dict[str, str]:
    """Parse the name=host:port items of --initial-cluster into addresses by name, sorted."""
    addresses: dict[str, str] = {}
    for text in initial_cluster:
        name, separator, address = text.partition("=")
        address = address.removeprefix("http://").removeprefix("https://")
        if not separator or not name or ":" not in address or name in addresses:
            raise ValueError(
                f"--initial-cluster: Invalid value: {text!r}: must be name=host:port, with unique"
                " names"
            )
        addresses[name] = address
    return dict(sorted(addresses.items()))
