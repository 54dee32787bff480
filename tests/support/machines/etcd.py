"""A real etcd with TLS and client certificates, with one member on each of some lab machines."""

import json
from collections.abc import Sequence
from pathlib import Path

from pybernetes.cluster.pki.issuer import issue, make_ca

from .machine import Machine

CLIENT_PORT, PEER_PORT = 2379, 2480
"""The peer port differs from that of the Pybernetes store, which a machine may run too."""


class Etcd:
    """An etcd cluster whose members are named after their machines. Needs `etcd` and `etcdctl`."""

    def __init__(self, pki: Path, machines: Sequence[Machine]) -> None:
        """Start a new cluster; it serves once a quorum has started."""
        self._pki = pki
        self._ca = make_ca(pki, name="lab-etcd")
        self._client = issue(self._ca, "client", (), (), pki)
        self._members = list(machines)
        for machine in machines:
            self.start(machine, state="new")

    @property
    def up_flags(self) -> tuple[str, ...]:
        """The `pybernetes up` flags that select this etcd cluster."""
        return (
            f"--etcd-servers={','.join(_url(each, CLIENT_PORT) for each in self._members)}",
            f"--etcd-cafile={self._client.ca}",
            f"--etcd-certfile={self._client.cert}",
            f"--etcd-keyfile={self._client.key}",
        )

    def etcdctl_env(self, machine: Machine) -> dict[str, str]:
        """Return the etcdctl environment variables for the member on a machine."""
        return {
            "ETCDCTL_ENDPOINTS": _url(machine, CLIENT_PORT),
            "ETCDCTL_CACERT": str(self._client.ca),
            "ETCDCTL_CERT": str(self._client.cert),
            "ETCDCTL_KEY": str(self._client.key),
        }

    def start(self, machine: Machine, state: str = "existing") -> None:
        """Start the member of a machine, with etcd's default timeouts and with PreVote."""
        files = issue(self._ca, machine.name, (), (machine.address,), self._pki)
        client = _url(machine, CLIENT_PORT)
        peer = _url(machine, PEER_PORT)
        members = ",".join(f"{each.name}={_url(each, PEER_PORT)}" for each in self._members)
        tls = (
            f"cert-file={files.cert}",
            f"key-file={files.key}",
            f"trusted-ca-file={files.ca}",
            "client-cert-auth",
        )
        machine.start(
            "etcd",
            f"--name={machine.name}",
            f"--data-dir={machine.directory / 'etcd'}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster={members}",
            f"--initial-cluster-state={state}",
            *(f"--{prefix}{flag}" for prefix in ("", "peer-") for flag in tls),
            "--pre-vote",
            # otherwise no member can be added for 5 s after a fault
            "--strict-reconfig-check=false",
        )

    def replace(self, old: Machine, new: Machine, through: Machine) -> None:
        """Remove the member of a dead machine, and add one on a new machine."""
        env = self.etcdctl_env(through)
        response = json.loads(through.run("etcdctl", "member", "list", "-w=json", env=env))
        (member,) = (each for each in response["members"] if each["name"] == old.name)
        through.run("etcdctl", "member", "remove", f"{member['ID']:x}", env=env)
        peer = f"--peer-urls={_url(new, PEER_PORT)}"
        through.run("etcdctl", "member", "add", new.name, peer, env=env)
        self._members[self._members.index(old)] = new
        self.start(new)


def _url(machine: Machine, port: int) -> str:
    return f"https://{machine.address}:{port}"
