"""A machine's store members and etcd servers."""

from pathlib import Path

from pybernetes.cluster import plan
from pybernetes.cluster.pki import layout
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.tls import TlsFiles
from pybernetes.primitives.dataclass import dataclass

from .etcd import Servers


@dataclass(frozen=True, slots=True)
class Member:
    """A store member on this machine."""

    name: str
    directory: Path
    peers: dict[str, str]
    """The peer address of each member that it starts with, by name."""


def members(spec: ClusterSpec) -> list[Member]:
    """Return the store members of this machine."""
    peers = plan.initial_cluster(spec)
    return [
        Member(plan.member_name(spec, number), spec.data_dir / f"store-{number}", peers)
        for number in range(1, spec.stores + 1)
    ]


def servers(spec: ClusterSpec) -> Servers:
    """Return the store addresses and TLS files that this machine's API server uses."""
    addresses = tuple(url.rpartition("://")[2] for url in plan.store_endpoints(spec).split(","))
    files = plan.store_tls_files(spec, layout.STORE_CLIENT)
    return Servers(addresses, TlsFiles(*files) if files else None)
