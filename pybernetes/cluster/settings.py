"""The settings of a cluster: each flag of `pybernetes up` that cluster.json remembers.

A setting is declared once, as a field of `ClusterSettings`. `Setting` takes the default and the
help text, and `.field()` turns it into a dataclass field. See docs/checklists/new-up-flag.md.
"""

from collections.abc import Mapping
from dataclasses import fields
from typing import Any

from pybernetes.component.rpc.transports import Pair
from pybernetes.linux import IS_LINUX
from pybernetes.machinery import releases
from pybernetes.primitives.dataclass import dataclass

from .setting_types import Changes, Group, Machines, Service, Setting, Syntax

LOOPBACK = "127.0.0.1"
CONTEXT = "pybernetes"
RUNTIMES = ("auto", "process", "docker", "cri", "fake")
IMAGES = ("auto", "always", "never")
HOST = "host"
ISOLATED = "isolated"
ROOTLESS_NETWORKS = (HOST, ISOLATED)

FULL: Mapping[str, Any] = {"rootless_network": ISOLATED, "images": "always"}
"""The defaults that --full and --strict give back to a cluster with other settings."""

# The names of settings that are checked or applied together.
BACKUP_SCHEDULE = ("backup_to", "backup_interval", "backup_keep")
NODE_SIZE = ("node_cpu", "node_memory")
SCALE_DOWN = ("scale_down_delay", "scale_down_threshold")
RELEASE = ("kubernetes_version", "feature_gates")


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSettings:
    """What a user chooses about a cluster, in the order of `up --help`."""

    nodes: int = Setting(
        1,
        "number of nodes; can change while the cluster runs (default {default})",
        metavar="N",
        changes=Changes.WHILE_RUNNING,
    ).field()
    kubernetes_version: str = Setting(
        releases.DEFAULT.name,
        f"Kubernetes version whose API to emulate, {releases.SUPPORTED} or latest; can be raised"
        " after `down`, but not lowered (default {default})",
        metavar="VERSION",
        inherited_by=Machines.ALL,
    ).field()
    strict: bool = Setting(
        True,
        "behave as Kubernetes does (default); --no-strict shortens its waits, such as the node"
        " timeouts, and does not pull an image that you have built or loaded",
        passed_to=(Service.APISERVER, Service.NODE_AGENT, Service.PROXY),
        inherited_by=Machines.ALL,
        is_in_bootstrap_kubeconfig=True,
    ).field()

    runtime: str = Setting(
        "auto",
        "container runtime: auto (default), process, docker, cri, or fake (runs no containers)",
        metavar="NAME",
        group=Group.PODS,
        choices=RUNTIMES,
        works_in_docker=False,
    ).field()
    images: str = Setting(
        "always",
        "whether the process runtime uses images: always (default), never (run the host's"
        " programs), or auto (if the image is loaded or the host lacks the command)",
        metavar="MODE",
        group=Group.PODS,
        choices=IMAGES,
        inherited_by=Machines.ALL,
        works_in_docker=False,
    ).field()
    docker_login: str = Setting(
        "",
        "let every pod on this machine pull with the logins of `docker login`; FILE defaults to"
        " config.json in $DOCKER_CONFIG or ~/.docker; '' unsets it",
        metavar="FILE",
        group=Group.PODS,
        syntax=Syntax.DOCKER_CONFIG,
        passed_to=(Service.NODE_AGENT,),
        works_in_docker=False,
    ).field()
    mounts: str = Setting(
        "",
        "show a path of the host on every node, for hostPath volumes; repeatable; '' unsets it"
        " (default: none, but / in a new multi-machine cluster)",
        metavar="HOST_PATH[:NODE_PATH][:ro]",
        group=Group.PODS,
        flag="--mount",
        syntax=Syntax.MOUNTS,
        works_in_docker=False,
    ).field()
    accept_gaps: str = Setting(
        "",
        "accept objects that rely on something that this host cannot enforce, such as"
        " network-policy or user-ids, instead of refusing them; repeatable; '' unsets it",
        metavar="NAME",
        group=Group.PODS,
        flag="--accept-gap",
        syntax=Syntax.LIST,
        passed_to=(Service.NODE_AGENT,),
        inherited_by=Machines.ALL,
        is_in_bootstrap_kubeconfig=True,
    ).field()
    cri_socket: str = Setting(
        "unix:///run/containerd/containerd.sock",
        "CRI endpoint for --runtime cri (default {default})",
        metavar="URL",
        group=Group.PODS,
        works_in_docker=False,
    ).field()

    node_cpu: str = Setting(
        "",
        "CPU capacity of each node, such as 2 or 500m; can change while the cluster runs; ''"
        " unsets it (default: the machine's)",
        metavar="QUANTITY",
        group=Group.NODES,
        changes=Changes.WHILE_RUNNING,
        passed_to=(Service.NODE_AGENT,),
    ).field()
    node_memory: str = Setting(
        "",
        "memory capacity of each node, such as 4Gi; can change while the cluster runs; '' unsets"
        " it (default: the machine's)",
        metavar="QUANTITY",
        group=Group.NODES,
        changes=Changes.WHILE_RUNNING,
        passed_to=(Service.NODE_AGENT,),
    ).field()
    max_nodes: int = Setting(
        0,
        "add nodes for Pending pods, up to N in all, and remove unneeded ones; 0 turns it off",
        metavar="N",
        group=Group.NODES,
    ).field()
    scale_down_delay: str = Setting(
        "10m",
        "how long an added node must be unneeded before it is removed (default {default})",
        metavar="DURATION",
        group=Group.NODES,
    ).field()
    scale_down_threshold: float = Setting(
        0.5,
        "keep a node while pods request this share of its CPU, memory or devices (default"
        " {default})",
        metavar="SHARE",
        group=Group.NODES,
    ).field()
    simulated_nodes: int | None = Setting(
        None,
        "number of simulated nodes, which run no containers",
        metavar="N",
        group=Group.NODES,
    ).field()
    """These nodes are in addition to those in `simulated_config`.

    With 0, the agent of simulated nodes runs, so that users can create their own. With None and no
    `simulated_config`, it does not run.
    """
    simulated_config: str = Setting(
        "",
        "YAML settings for simulated nodes and pods",
        metavar="FILE",
        group=Group.NODES,
        syntax=Syntax.FILE,
    ).field()

    ingress: str = Setting(
        "auto",
        "built-in Ingress and Gateway API controller: auto (on 127.0.0.1 at ports 80 and 443, or"
        " free ones; default), two other ports such as 8080,8443, or off",
        metavar="MODE",
        group=Group.NETWORK,
        inherited_by=Machines.CONTROL_PLANE,
        needs_control_plane=True,
    ).field()
    load_balancer: bool = Setting(
        True,
        "give Services of type LoadBalancer an address (default: on)",
        group=Group.NETWORK,
        inherited_by=Machines.ALL,
    ).field()
    load_balancer_cidr: str = Setting(
        "",
        "range of LoadBalancer addresses, such as one that the LAN routes to this machine; ''"
        " unsets it (default: the last /20 of the Service range)",
        metavar="CIDR",
        group=Group.NETWORK,
        inherited_by=Machines.ALL,
    ).field()
    rootless_network: str = Setting(
        ISOLATED,
        "network of pods without root: isolated (one for each pod, with cluster DNS, as with root;"
        " default) or host (shared with this machine, so other machines can reach the pods)",
        metavar="MODE",
        group=Group.NETWORK,
        choices=ROOTLESS_NETWORKS,
        works_in_docker=False,
    ).field()
    pod_cidr: str = Setting(
        "10.244.0.0/16",
        "pod IP range, a /16 (default: a free range)",
        metavar="CIDR",
        group=Group.NETWORK,
        changes=Changes.NEVER,
        inherited_by=Machines.ALL,
    ).field()
    service_cidr: str = Setting(
        "10.96.0.0/16",
        "Service cluster IP range, a /16 (default: a free range); IPV4,IPV6 for dual-stack",
        metavar="CIDR",
        group=Group.NETWORK,
        changes=Changes.NEVER,
        inherited_by=Machines.ALL,
    ).field()
    """The field holds only the IPv4 range. The other one is `ClusterSpec.service_cidr_ipv6`."""
    no_masquerade: str = Setting(
        "",
        "network that sees pod IPs instead of this machine's address, and must route them back;"
        " repeatable; '' unsets it",
        metavar="CIDR",
        group=Group.NETWORK,
        syntax=Syntax.LIST,
        passed_to=(Service.PROXY,),
        inherited_by=Machines.ALL,
        is_in_bootstrap_kubeconfig=True,
        works_in_docker=False,
    ).field()

    api_address: str = Setting(
        LOOPBACK,
        "API server address; set it so other hosts can join the cluster",
        metavar="IP",
        group=Group.CONTROL_PLANE,
        works_in_docker=False,
    ).field()
    api_port: int = Setting(
        6443,
        "API server port (default {default}, or a free port)",
        metavar="PORT",
        group=Group.CONTROL_PLANE,
        needs_control_plane=True,
    ).field()
    tls_sans: str = Setting(
        "",
        "extra name or IP in the API server's certificate; repeatable; '' unsets it",
        metavar="NAME",
        group=Group.CONTROL_PLANE,
        flag="--tls-san",
        syntax=Syntax.LIST,
        inherited_by=Machines.CONTROL_PLANE,
        needs_control_plane=True,
    ).field()
    context: str = Setting(
        CONTEXT,
        "kubeconfig context name (default {default}, or {default}-NAME)",
        metavar="NAME",
        group=Group.CONTROL_PLANE,
        inherited_by=Machines.ALL,
        needs_control_plane=True,
    ).field()
    """The cluster and the user in the kubeconfig have this name too."""
    certificate_lifetime: str = Setting(
        "8760h",
        "certificate validity, such as 24h or 5m; renewal is automatic (default {default})",
        metavar="DURATION",
        group=Group.CONTROL_PLANE,
        inherited_by=Machines.ALL,
        needs_control_plane=True,
    ).field()
    feature_gates: str = Setting(
        "",
        "feature gates of the API, as NAME=true or NAME=false; repeatable; '' unsets them",
        metavar="LIST",
        group=Group.CONTROL_PLANE,
        syntax=Syntax.LIST,
        inherited_by=Machines.ALL,
    ).field()
    """The gates are stored as given, because a later Kubernetes version has other defaults."""
    controllers: str = Setting(
        "*",
        "controllers to run: '*' enables all (default), 'foo' enables foo, '-foo' disables foo",
        metavar="LIST",
        group=Group.CONTROL_PLANE,
        syntax=Syntax.LIST,
        passed_to=(Service.CONTROLLER,),
        inherited_by=Machines.CONTROL_PLANE,
        needs_control_plane=True,
    ).field()
    scheduler_config: str = Setting(
        "",
        "KubeSchedulerConfiguration; '' unsets it",
        metavar="FILE",
        group=Group.CONTROL_PLANE,
        syntax=Syntax.FILE,
        inherited_by=Machines.CONTROL_PLANE,
        needs_control_plane=True,
    ).field()
    apiserver_workers: int = Setting(
        0,
        "API server processes behind its port (default {default}: one, but half of the CPUs, at"
        " most 4, with several machines or at least 1000 --simulated-nodes)",
        metavar="N",
        group=Group.CONTROL_PLANE,
        needs_control_plane=True,
    ).field()
    transport: str = Setting(
        "grpcio" if IS_LINUX else "h2",
        "the services' gRPC implementation: grpcio, or the built-in h2 (default grpcio; h2 on"
        " macOS)",
        metavar="NAME",
        group=Group.CONTROL_PLANE,
        choices=tuple(Pair),
    ).field()

    stores: int = Setting(
        1,
        "number of store (etcd) members: 1, 3 or 5 (default {default})",
        metavar="N",
        group=Group.STORE,
        changes=Changes.NEVER,
        needs_control_plane=True,
    ).field()
    """Only the members on this machine count, so it is 0 on a worker, or with an external etcd."""
    backup_to: str = Setting(
        "",
        "back up on a schedule to this directory or s3://BUCKET/PREFIX; '' unsets it",
        metavar="DESTINATION",
        group=Group.STORE,
        syntax=Syntax.BACKUP_LOCATION,
        changes=Changes.WHILE_RUNNING,
        needs_control_plane=True,
        works_in_docker=False,
    ).field()
    backup_interval: str = Setting(
        "12h",
        "time between backups (default {default})",
        metavar="DURATION",
        group=Group.STORE,
        changes=Changes.WHILE_RUNNING,
        needs_control_plane=True,
        works_in_docker=False,
    ).field()
    backup_keep: int = Setting(
        14,
        "scheduled backups to keep (default {default})",
        metavar="N",
        group=Group.STORE,
        changes=Changes.WHILE_RUNNING,
        needs_control_plane=True,
        works_in_docker=False,
    ).field()
    etcd_servers: str = Setting(
        "",
        "comma-separated URLs of an etcd cluster to use instead of the built-in store",
        metavar="URLS",
        group=Group.STORE,
        syntax=Syntax.LIST,
        inherited_by=Machines.CONTROL_PLANE,
        needs_control_plane=True,
        works_in_docker=False,
    ).field()

    vxlan: str = Setting(
        "auto",
        "when pod traffic between machines uses VXLAN: auto (across routers; default), or always"
        " (for networks that drop packets from pod IPs, as most clouds do)",
        metavar="MODE",
        group=Group.MACHINES,
        choices=("auto", "always"),
        passed_to=(Service.NODE_AGENT,),
        inherited_by=Machines.ALL,
        is_in_bootstrap_kubeconfig=True,
        works_in_docker=False,
    ).field()
    cloud_provider: str = Setting(
        "",
        "external: a cloud controller manager initializes nodes and provides load balancers",
        metavar="NAME",
        group=Group.MACHINES,
        passed_to=(Service.NODE_AGENT,),
        inherited_by=Machines.ALL,
    ).field()
    provider_id: str = Setting(
        "",
        "spec.providerID of the Node",
        metavar="ID",
        group=Group.MACHINES,
        passed_to=(Service.NODE_AGENT,),
    ).field()


SETTINGS: Mapping[str, Setting[Any]] = {
    field.name: field.metadata[Setting] for field in fields(ClusterSettings)
}
"""The declaration of each setting, by field name."""
DEFAULTS = ClusterSettings()


def flag_of(name: str) -> str:
    """Return the flag for the name of a setting or of another argument, such as --node-cpu."""
    if name in SETTINGS and SETTINGS[name].flag:
        return SETTINGS[name].flag
    return "--" + name.replace("_", "-")


def format_flags(values: Mapping[str, Any]) -> list[str]:
    """Return the flags of `up` that give settings these values."""
    flags = []
    for name, value in values.items():
        if value is True:
            flags.append(flag_of(name))
        elif value is False:
            flags.append(flag_of(f"no_{name}"))
        else:
            flags.append(f"{flag_of(name)}={value}")
    return flags


def non_default_values(settings: ClusterSettings) -> dict[str, Any]:
    """Return the values that differ from their defaults, by field name."""
    return {
        name: getattr(settings, name)
        for name, setting in SETTINGS.items()
        if getattr(settings, name) != setting.default
    }
