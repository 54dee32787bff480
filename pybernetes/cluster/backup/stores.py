"""A machine's store members and etcd servers, as its process plan has them."""

from dataclasses import replace
from pathlib import Path

from pybernetes.component.tls import TlsFiles
from pybernetes.machinery.dataclass import dataclass

from .. import plan
from ..spec import ClusterSpec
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
    return [
        Member(
            flags["--name"],
            Path(flags["--data-dir"]),
            dict(each.partition("=")[::2] for each in flags["--initial-cluster"].split(",")),
        )
        for flags in _flags(spec, "pybernetes-store")
    ]


def servers(spec: ClusterSpec) -> Servers:
    """Return how this machine's API server reaches its store."""
    (flags,) = _flags(spec, "pybernetes-apiserver")
    urls = flags["--etcd-servers"].split(",")
    addresses = tuple(url.rpartition("://")[2].rstrip("/") for url in urls)
    if "--etcd-ca" not in flags:
        return Servers(addresses, None)
    files = (Path(flags[f"--etcd-{name}"]) for name in ("ca", "cert", "key"))
    return Servers(addresses, TlsFiles(*files))


def _flags(spec: ClusterSpec, program: str) -> list[dict[str, str]]:
    found = (
        each for each in plan.processes(replace(spec, fenced_by="")) if each.program == program
    )
    return [dict(flag.partition("=")[::2] for flag in each.flags) for each in found]
