"""Derives from a cluster's spec the certificates that it needs, and their subjects. Pure."""

from pybernetes.contracts.signers import PROXY_HOSTS, PROXY_USER
from pybernetes.primitives.dataclass import dataclass

from ..plan import (
    AUTOSCALER,
    COMPONENTS,
    MACHINE,
    MACHINE_USER,
    MACHINES_NAME,
    SIMULATED,
    STORE_CA_DIRECTORY,
    STORE_CLIENT,
    STORE_PROBE,
    listeners,
    member_name,
)
from ..settings import LOOPBACK
from ..spec import ClusterSpec


@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate that a cluster needs, and its subject."""

    file_name: str
    user: str
    groups: tuple[str, ...] = ()
    hosts: tuple[str, ...] = ()
    authority: str = ""
    """The subdirectory of pki/ with the CA that signs it."""


def worker_certificates(spec: ClusterSpec, machine_id: str) -> list[Certificate]:
    """Return a worker's certificates. They have no name or address that the worker chose."""
    return [
        Certificate("node-1", f"system:node:{spec.machine}", ("system:nodes",), (spec.node_ip(1),)),
        Certificate("proxy", PROXY_USER + machine_id, hosts=PROXY_HOSTS),
    ]


def certificates(spec: ClusterSpec) -> list[Certificate]:
    """Return every certificate on this machine."""
    if spec.worker:
        return worker_certificates(spec, "")
    local_hosts = (LOOPBACK, "localhost")
    machine_hosts = (spec.api_address,) if spec.machine else ()
    service_names = ("kubernetes", "kubernetes.default", "kubernetes.default.svc")
    apiserver_hosts = (
        *local_hosts,
        *service_names,
        f"kubernetes.default.svc.{spec.cluster_domain}",
        spec.kubernetes_address,
        spec.node_ip(1),
        *((spec.api_address,) if spec.api_address != LOOPBACK else ()),
        *filter(None, spec.tls_sans.split(",")),
    )
    return [
        # Differs: kubeadm binds its admin through RBAC; see docs/security.md for the reason.
        Certificate("admin", "kubernetes-admin", ("system:masters",)),
        *(
            Certificate(
                f"store-{i}",
                member_name(spec, i),
                hosts=(*local_hosts, f"store-{i}", *machine_hosts),
                authority=STORE_CA_DIRECTORY,
            )
            for i in range(1, spec.stores + 1)
        ),
        Certificate(STORE_CLIENT, "kube-apiserver-etcd-client", authority=STORE_CA_DIRECTORY),
        Certificate(STORE_PROBE, "kube-etcd-healthcheck-client", authority=STORE_CA_DIRECTORY),
        Certificate("apiserver", "kube-apiserver", ("system:masters",), apiserver_hosts),
        *(
            Certificate(
                file_name, f"system:{name}", hosts=(*local_hosts, f"{name}.kube-system.svc")
            )
            for name, file_name in COMPONENTS.items()
        ),
        *(
            Certificate(
                f"node-{i}",
                f"system:node:{spec.node_name(i)}",
                ("system:nodes",),
                (*local_hosts, spec.node_name(i), spec.node_ip(i)),
            )
            for i in range(1, spec.node_slots + 1)
        ),
        *(
            Certificate(name, f"system:{user}", ("system:masters",), hosts=local_hosts)
            for name, user in ((SIMULATED, "simulated-nodes"), (AUTOSCALER, "cluster-autoscaler"))
            if name in listeners(spec)
        ),
        *(
            [Certificate(MACHINE, MACHINE_USER, ("system:masters",), (MACHINES_NAME,))]
            if spec.machine
            else []
        ),
    ]
