"""Derives from a cluster's spec the certificates that it needs, and their subjects. Pure."""

from collections.abc import Iterator

from pybernetes.contracts import store_clients
from pybernetes.contracts.signers import PROXY_HOSTS, PROXY_USER
from pybernetes.primitives.dataclass import dataclass

from ..plan import AUTOSCALER, COMPONENTS, MACHINE, SIMULATED, listeners, member_name
from ..settings import LOOPBACK
from ..spec import ClusterSpec
from .layout import MACHINE_USER, MACHINES_NAME, STORE_CA_DIRECTORY, STORE_CLIENT, STORE_PROBE

_LOCAL_HOSTS = (LOOPBACK, "localhost")
_MASTERS = ("system:masters",)
_NODES = ("system:nodes",)


@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate that a cluster needs, and its subject."""

    file_name: str
    user: str
    groups: tuple[str, ...] = ()
    hosts: tuple[str, ...] = ()
    authority: str = ""
    """The subdirectory of pki/ with the CA that signs it; "" for the cluster's main CA."""


def worker_certificates(spec: ClusterSpec, machine_id: str) -> list[Certificate]:
    """Return a worker's certificates. They have no name or address that the worker chose."""
    return [
        Certificate("node-1", f"system:node:{spec.machine}", _NODES, hosts=(spec.node_ip(1),)),
        Certificate("proxy", PROXY_USER + machine_id, hosts=PROXY_HOSTS),
    ]


def certificates(spec: ClusterSpec) -> list[Certificate]:
    """Return every certificate on this machine."""
    if spec.worker:
        return worker_certificates(spec, machine_id="")
    return list(_control_plane_certificates(spec))


def _control_plane_certificates(spec: ClusterSpec) -> Iterator[Certificate]:
    # Unlike kubeadm, which grants its admin's rights through RBAC, this puts the admin in
    # system:masters. docs/security.md gives the reason.
    yield Certificate("admin", "kubernetes-admin", _MASTERS)
    yield from _store_certificates(spec)
    yield Certificate("apiserver", "kube-apiserver", _MASTERS, hosts=_apiserver_hosts(spec))
    for name, file_name in COMPONENTS.items():
        service_name = f"{name}.kube-system.svc"
        yield Certificate(file_name, f"system:{name}", hosts=(*_LOCAL_HOSTS, service_name))
    for number in range(1, spec.node_slots + 1):
        node_name = spec.node_name(number)
        hosts = (*_LOCAL_HOSTS, node_name, spec.node_ip(number))
        yield Certificate(f"node-{number}", f"system:node:{node_name}", _NODES, hosts=hosts)
    for name, user in ((SIMULATED, "simulated-nodes"), (AUTOSCALER, "cluster-autoscaler")):
        if name in listeners(spec):  # the cluster runs this optional process
            yield Certificate(name, f"system:{user}", _MASTERS, hosts=_LOCAL_HOSTS)
    if spec.machine:  # other machines can join this cluster
        yield Certificate(MACHINE, MACHINE_USER, _MASTERS, hosts=(MACHINES_NAME,))


def _store_certificates(spec: ClusterSpec) -> Iterator[Certificate]:
    """Yield the certificates of the store's members and clients, which have a CA of their own."""
    machine_hosts = (spec.api_address,) if spec.machine else ()
    for number in range(1, spec.stores + 1):
        yield Certificate(
            f"store-{number}",
            member_name(spec, number),
            hosts=(*_LOCAL_HOSTS, f"store-{number}", *machine_hosts),
            authority=STORE_CA_DIRECTORY,
        )
    yield Certificate(STORE_CLIENT, store_clients.API_SERVER_USER, authority=STORE_CA_DIRECTORY)
    yield Certificate(STORE_PROBE, "kube-etcd-healthcheck-client", authority=STORE_CA_DIRECTORY)


def _apiserver_hosts(spec: ClusterSpec) -> tuple[str, ...]:
    """Return the names and addresses under which clients reach the API server."""
    hosts = [
        *_LOCAL_HOSTS,
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        f"kubernetes.default.svc.{spec.cluster_domain}",
        spec.kubernetes_address,
        spec.gateway_ip,
    ]
    if spec.api_address != LOOPBACK:
        hosts.append(spec.api_address)
    hosts += [name for name in spec.tls_sans.split(",") if name]
    return tuple(hosts)
