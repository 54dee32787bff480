"""The spec of a cluster on this machine, which is stored in cluster.json in its data directory.

The spec has the user's settings (settings.py), and what Pybernetes chose or learned itself, such as
ports. The first `up` creates it, and spec_changes.py applies the flags of a later `up` to it.
"""

import hashlib
import ipaddress
import json
import os
from dataclasses import asdict, field, fields, replace
from pathlib import Path
from typing import Any

from pybernetes.linux.files import replace_file
from pybernetes.linux.high_ports import on_loopback
from pybernetes.linux.presence import exists, is_dir, is_file
from pybernetes.machinery import durations, releases
from pybernetes.primitives.dataclass import dataclass

from . import migrations
from .errors import ClusterError as ClusterError
from .settings import ISOLATED, LOOPBACK, ClusterSettings

FORMAT = 1
"""The `format` in cluster.json, which names a kind of cluster. `data_version` tells its age."""
FORMAT_WITHOUT_OWN_STORE = 2
"""The `format` of a cluster with several machines or an external etcd.

Earlier releases must refuse it, because they would start a store of their own.
"""

NODES_MAX = 200
"""Each node owns one /24 of the pod network."""
LARGE_SIMULATED = 1_000
"""From this many simulated nodes, the API server has several workers by default."""
LOAD_BALANCER_BITS = 4
"""By default, load balancers use the last sixteenth of the Service network."""
EXTERNAL_ETCD = "external-etcd"
KIND_LOGINS = "registry-logins.json"
"""The file with the registry logins of a `pybernetes kind` cluster; written before cluster.json."""
FENCED = "fenced"
"""The prefix of the marker file fenced.EPOCH.SERVER; `ClusterSpec.fenced_by` explains fencing.

`save_fence` creates the marker if the disk is full. Its name overrides `fenced_epoch` and
`fenced_by` of cluster.json until the next `save`.
"""
ADDED_NODES = "added-nodes"
CLUSTERS = "clusters"
"""The subdirectory of the default data directory that holds the named clusters."""


@dataclass(frozen=True, slots=True)
class ClusterSpec(ClusterSettings):
    """The settings, addresses and ports of one cluster."""

    data_dir: Path
    data_version: int = migrations.VERSION
    """The last of the `migrations` that the data directory has taken."""
    added_nodes: tuple[int, ...] = ()
    """The numbers of the nodes that the autoscaler has added, read from `added_nodes_dir`."""
    scales_simulated: bool = False
    """Whether a group of simulated nodes could autoscale (had a `max`) when the cluster started."""
    privileged: bool = True
    """Whether the cluster was created by root. A rootless cluster uses 127/8 on the host."""
    is_loopback_only: bool = False
    """Whether the host has no local address but 127.0.0.1, as macOS has.

    All nodes then have that address, and there is no proxy: pod and Service IPs carry no traffic.
    """
    has_own_pod_cidr: bool = False
    """Whether the user chose `pod_cidr`, so that even isolated rootless pods stay in it."""
    has_node_networks: bool = False
    """Whether each node has a network namespace (`linux/node_networks.py`); fixed until `down`."""
    keeps_shared_network: bool = False
    """Whether the nodes share one network until `up --strict`, as they did up to 0.6.0."""
    service_cidr_ipv6: str = ""
    """The second range of --service-cidr. The API allocates from it, but nothing routes it."""
    cluster_domain: str = "cluster.local"
    name: str = ""
    """The cluster's --name; empty for a cluster that is selected by its directory."""
    ports: dict[str, int] = field(default_factory=dict)
    """Loopback port of every listener that has no fixed one, by process and purpose."""
    kind_nodes: list[dict[str, Any]] = field(default_factory=list)
    """The nodes of a cluster that `pybernetes kind` made: names, taints, mounts and ports."""
    machine: str = ""
    """In a multi-machine cluster, the name of this machine and of its first Node; else empty."""
    worker: bool = False
    """Whether this machine runs no control plane. It has no CA keys."""
    first_subnet: int = 1
    """The index of the first node's /24 in the pod network."""
    cluster_id: str = ""
    """Identifies a multi-machine cluster, or a copy, across restores and CA rotations."""
    epoch: int = 0
    """The cluster epoch, incremented by each restore and each recovery from quorum loss."""
    fenced_by: str = ""
    """The address of a Machines service that has reported a higher epoch, `fenced_epoch`.

    The cluster was then restored or recovered without this machine, so its store is stale. It is
    fenced: it runs no control plane until it joins again.
    """
    fenced_epoch: int = 0
    store_member: str = ""
    """Name of this machine's store member; empty: store-1."""
    store_peers: str = ""
    """The existing store members at join time, as name=host:port,...; empty if this machine
    bootstrapped the store.
    """
    environment: dict[str, str] = field(default_factory=dict)
    """The PYBERNETES_* variables that configure services; see `variables.py`."""

    @property
    def release(self) -> releases.Release:
        """The emulated release with its feature gates. Raises ValueError."""
        return releases.parse(self.kubernetes_version, self._gates)

    @property
    def _gates(self) -> tuple[str, ...]:
        """The feature gates to set, as NAME=VALUE. Of two entries for a gate, the later counts."""
        implied = releases.upstream_defaults(self.kubernetes_version) if self.strict else ()
        return (*implied, *filter(None, self.feature_gates.split(",")))

    @property
    def release_settings(self) -> dict[str, str]:
        """The services' flags for `release`, without dashes; none for the default release."""
        flags = {}
        if self.kubernetes_version not in ("", releases.DEFAULT.name):
            flags["emulated-version"] = self.kubernetes_version
        if gates := self._gates:
            flags["feature-gates"] = ",".join(gates)
        return flags

    @property
    def load_balancer_range(self) -> str:
        """The CIDR of load balancer addresses; empty if there are none."""
        if not self.load_balancer:
            return ""
        if self.load_balancer_cidr:
            return self.load_balancer_cidr
        if self.cloud_provider:  # the cloud provides the load balancers
            return ""
        services = ipaddress.IPv4Network(self.host_service_cidr)
        size = services.num_addresses >> LOAD_BALANCER_BITS
        first_address = services[-size]
        return f"{first_address}/{services.prefixlen + LOAD_BALANCER_BITS}"

    @property
    def has_rootless_network(self) -> bool:
        """Whether a rootless cluster requests its own user and network namespaces."""
        has_real_pods = self.runtime != "fake"
        return has_real_pods and not self.privileged and self.rootless_network == ISOLATED

    @property
    def has_private_cluster_ips(self) -> bool:
        """Whether a rootless cluster's Service range is outside 127/8, so only pods reach it."""
        return self.has_rootless_network and not self.service_cidr.startswith("127.")

    @property
    def host_service_cidr(self) -> str:
        """The range at which the host reaches the Services."""
        return on_loopback(self.service_cidr) if self.has_private_cluster_ips else self.service_cidr

    @property
    def is_rootless_full(self) -> bool:
        """Whether a rootless cluster has images and pod networks, and so real user IDs in pods."""
        return self.has_rootless_network and self.images == "always"

    @property
    def certificate_lifetime_s(self) -> int:
        """The certificate lifetime in whole seconds. Raises ValueError."""
        return durations.parse(self.certificate_lifetime) // 1_000_000_000

    @property
    def backup_interval_s(self) -> int:
        """The time between scheduled backups. Raises ValueError."""
        return durations.parse(self.backup_interval) // 1_000_000_000

    @property
    def scale_down_delay_s(self) -> float:
        """How long a node must be unneeded before it is removed. Raises ValueError."""
        return durations.parse(self.scale_down_delay) / 1e9

    @property
    def has_autoscaler(self) -> bool:
        """Whether the cluster runs the node autoscaler."""
        return bool(self.max_nodes) or self.scales_simulated

    @property
    def node_numbers(self) -> list[int]:
        """The numbers of the nodes whose agents should run."""
        numbers = set(range(1, self.nodes + 1))
        if self.max_nodes:
            numbers.update(self.added_nodes)
        return sorted(numbers)

    @property
    def node_slots(self) -> int:
        """The number of nodes with a port and a certificate, so that a new one starts at once."""
        return max([self.max_nodes, *self.node_numbers])

    @property
    def has_simulated(self) -> bool:
        """Whether the cluster runs an agent for simulated nodes."""
        return self.simulated_nodes is not None or bool(self.simulated_config)

    @property
    def is_large(self) -> bool:
        """Whether the API server should use several CPUs by default."""
        return bool(self.machine) or (self.simulated_nodes or 0) >= LARGE_SIMULATED

    @property
    def bridge(self) -> str:
        """Name of the pod network's bridge; at most 15 characters, the kernel's limit."""
        digest = hashlib.sha256(str(self.data_dir).encode(errors="surrogateescape")).hexdigest()
        return f"pyb{digest[:8]}"

    @property
    def control_address(self) -> str:
        """The abstract socket on which the supervisor reports its status."""
        return self.control_address_of(os.getuid())

    def control_address_of(self, uid: int) -> str:
        """Return the `control_address` of the user who has this UID on the host.

        Inside a user namespace, `os.getuid()` does not return that UID.
        """
        digest = hashlib.sha256(str(self.data_dir).encode(errors="surrogateescape")).hexdigest()
        return f"\0pybernetes-{uid}-{digest[:16]}"

    @property
    def service_cidrs(self) -> str:
        """The Service ranges, separated by a comma."""
        return ",".join(filter(None, (self.service_cidr, self.service_cidr_ipv6)))

    @property
    def dns_address(self) -> str:
        """The address of cluster DNS: the tenth Service address."""
        return str(ipaddress.ip_network(self.service_cidr)[10])

    @property
    def kubernetes_address(self) -> str:
        """ClusterIP of the `kubernetes` Service: the first service address."""
        return str(ipaddress.ip_network(self.service_cidr)[1])

    @property
    def api_endpoint(self) -> str:
        """The API server's address for pods, which cannot reach the host's loopback if isolated."""
        has_bridge = self.nodes > 0 and (self.privileged or self.has_rootless_network)
        is_loopback = ipaddress.ip_address(self.api_address).is_loopback
        return self.gateway_ip if has_bridge and is_loopback else self.api_address

    @property
    def gateway_ip(self) -> str:
        """The host's address on the pod bridge: node 1's, unless nodes have their own networks."""
        if self.has_node_networks:
            return str(ipaddress.ip_network(self.pod_cidr)[1])
        return self.node_ip(1)

    def unless_patched(self, flag: str) -> tuple[str, ...]:
        """Return `(flag,)` for a `--flag=value`, or `()` if a `pybernetes kind` config sets it.

        A kind config sets a service's flag through its environment variable, which the command
        line would override.
        """
        flag_name = flag.removeprefix("--").partition("=")[0]
        suffix = "_" + flag_name.replace("-", "_").upper()
        is_patched = self.kind_nodes and any(name.endswith(suffix) for name in self.environment)
        return () if is_patched else (flag,)

    def node_name(self, number: int) -> str:
        """Return the name of the Node object of node `number`, whose process is node-NUMBER."""
        if self.machine and number == 1:
            return self.machine
        is_kind_node = number <= len(self.kind_nodes)
        return str(self.kind_nodes[number - 1]["name"]) if is_kind_node else f"node-{number}"

    def subnet(self, index: int) -> str:
        """Return a /24 of the pod network."""
        return f"{ipaddress.ip_network(self.pod_cidr).network_address + index * 256}/24"

    def node_cidr(self, number: int) -> str:
        """Return the pod CIDR of this machine's node `number`, which counts from 1."""
        return self.subnet(self.first_subnet + number - 1)

    def node_ip(self, number: int) -> str:
        """Return the InternalIP of node `number`: the first address of its pod CIDR."""
        if self.is_loopback_only:
            return LOOPBACK
        return str(ipaddress.ip_network(self.node_cidr(number))[1])

    @property
    def pki(self) -> Path:
        """Directory of certificates and keys."""
        return self.data_dir / "pki"

    @property
    def etcd_pki(self) -> Path:
        """Directory of ca.crt, client.crt and client.key for an external etcd with TLS."""
        return self.pki / EXTERNAL_ETCD

    @property
    def api_servers_file(self) -> Path:
        """The API servers of a multi-machine cluster: a host:port per line, the preferred first."""
        return self.data_dir / "api-servers"

    @property
    def backup_credentials_file(self) -> Path:
        """The AWS_* variables from `up --backup-to`. Backups leave this file out."""
        return self.data_dir / "backup-credentials.json"

    @property
    def added_nodes_dir(self) -> Path:
        """Directory of the autoscaler's marker files, one for each node that it has added."""
        return self.data_dir / ADDED_NODES

    @property
    def logs(self) -> Path:
        """Directory of the processes' output."""
        return self.data_dir / "logs"

    @property
    def run(self) -> Path:
        """Directory of pid files and the supervisor's lock."""
        return self.data_dir / "run"

    @property
    def faults(self) -> Path:
        """Directory of the node faults; see `component/fault_directory.py`."""
        return self.run / "faults"

    @property
    def node_networks(self) -> Path:
        """Directory of the nodes' network namespaces."""
        return self.run / "node-networks"

    @property
    def image_store(self) -> Path:
        """The directory of the nodes' image names and records, which also locates the layers."""
        return self.data_dir / "images"

    @property
    def kubeconfig(self) -> Path:
        """The administrator's kubeconfig."""
        return self.data_dir / "kubeconfig"


def load(data_dir: Path) -> ClusterSpec | None:
    """Return the cluster of a data directory, or None if there is none yet.

    Raises ClusterError if the directory has other content, is of a newer release, or cannot be
    used where it was moved or copied to.
    """
    path = data_dir / "cluster.json"
    if is_file(data_dir):
        raise ClusterError(f"{data_dir} is a file; --data-dir must be a directory")
    if not exists(path):
        entries = [entry.name for entry in data_dir.iterdir()] if is_dir(data_dir) else []
        if unexpected := [name for name in entries if not _is_leftover(data_dir / name)]:
            raise ClusterError(
                f"{data_dir} is not a cluster's data directory: it has no cluster.json but"
                f" contains {', '.join(sorted(unexpected)[:5])}; use a different --data-dir"
            )
        return None
    try:
        text = path.read_text()
        format_version = json.loads(text)["format"]
        if format_version in (FORMAT, FORMAT_WITHOUT_OWN_STORE):
            return _with_fence_marker(_parse(text, data_dir))
    except (ValueError, KeyError, TypeError) as error:
        raise ClusterError(
            f"{path} is damaged ({error}); repair it, or remove {data_dir} to start over"
        ) from error
    raise ClusterError(f"{path} has format {format_version}, this version reads format 1 or 2")


def _parse(text: str, data_dir: Path) -> ClusterSpec:
    """Return the spec in the text of cluster.json. Raises ValueError, TypeError, ClusterError."""
    content = migrations.upgraded(json.loads(text))
    recorded_dir = Path(content.get("data_dir", data_dir))
    if recorded_dir != data_dir:
        from .moves import locate  # rarely needed

        data_dir = locate(data_dir, recorded_dir)
        # Settings may name files in the data directory, which have moved with it.
        moved_text = text.replace(_json_prefix(recorded_dir), _json_prefix(data_dir))
        content = migrations.upgraded(json.loads(moved_text))
    field_types: Any = {spec_field.name: spec_field.type for spec_field in fields(ClusterSpec)}
    values = {key: value for key, value in content.items() if key in field_types}
    values.update(data_dir=data_dir, added_nodes=marked_nodes(data_dir / ADDED_NODES))
    for key, value in values.items():
        if field_types[key] in (int, str, bool) and not isinstance(value, field_types[key]):
            raise TypeError(f"{key} has the wrong type")
    return ClusterSpec(**values)


def _json_prefix(directory: Path) -> str:
    """Return how the JSON string of any path below a directory begins."""
    return json.dumps(f"{directory}/").removesuffix('"')


def _with_fence_marker(spec: ClusterSpec) -> ClusterSpec:
    """Return the spec with the epoch and server of the newest FENCED marker, if there is one."""
    servers_by_epoch = {}
    for marker in spec.data_dir.glob(f"{FENCED}.*.*"):
        _, epoch, server = marker.name.split(".", 2)
        servers_by_epoch[int(epoch)] = server
    if not servers_by_epoch:
        return spec
    newest = max(servers_by_epoch)
    return replace(spec, fenced_epoch=newest, fenced_by=servers_by_epoch[newest])


def marked_nodes(directory: Path, suffix: str = "") -> tuple[int, ...]:
    """Return the number N of each file in a directory that is named `node-N` plus `suffix`."""
    files = (file for file in directory.glob("node-*") if file.suffix == suffix)
    return tuple(sorted(int(file.stem.removeprefix("node-")) for file in files))


def _is_leftover(path: Path) -> bool:
    """Return whether a file may be in a data directory that has no cluster yet."""
    # `kind delete cluster` leaves $KUBECONFIG without a cluster, and that may point here.
    is_empty_kubeconfig = (
        path.name == "kubeconfig" and is_file(path) and b"server" not in path.read_bytes()
    )
    return (
        is_empty_kubeconfig
        or path.name in (CLUSTERS, KIND_LOGINS)
        or path.name.endswith(".partial")
    )


def save(spec: ClusterSpec) -> None:
    """Write cluster.json atomically."""
    spec.data_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
    version = FORMAT_WITHOUT_OWN_STORE if spec.machine or spec.etcd_servers else FORMAT
    content = {"format": version, **asdict(spec), "data_dir": str(spec.data_dir)}
    del content["added_nodes"]
    replace_file(spec.data_dir / "cluster.json", json.dumps(content, indent=2).encode(), 0o666)
    for marker in spec.data_dir.glob(f"{FENCED}.*.*"):
        marker.unlink(missing_ok=True)


def save_fence(spec: ClusterSpec, server: str, epoch: int) -> None:
    """Record that the machine is fenced, also on a full disk. Raises OSError."""
    try:
        save(replace(spec, fenced_by=server, fenced_epoch=epoch))
    except OSError:  # a hard link needs neither a block nor an inode
        (spec.data_dir / f"{FENCED}.{epoch}.{server}").hardlink_to(spec.data_dir / "cluster.json")
