"""Derives a restored cluster's spec, epoch and keys from a backup. Pure.

A drill must not know the original's other machines.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any

from pybernetes.cluster.settings import BACKUP_SCHEDULE
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.rpc.etcd.kv_pb2 import KeyValue

from ..machines import core
from ..machines.core import Machine, Machines

MACHINE_FIELDS = (
    "name",
    "ports",
    "api_address",
    "api_port",
    "runtime",
    "cri_socket",
    "transport",
    "provider_id",
    "docker_login",
    "mounts",
    *BACKUP_SCHEDULE,
)
"""The fields of a stopped cluster's spec that describe its machine, and that a restore keeps."""

NODES = b"/registry/nodes/"
LEASES = b"/registry/coordination.k8s.io/leases/kube-system/"
OLD_SERVER_KEYS = (
    b"/registry/masterleases/",
    b"/registry/endpoints/default/kubernetes\0",
    b"/registry/discovery.k8s.io/endpointslices/default/kubernetes\0",
    LEASES + b"kube-scheduler\0",
    LEASES + b"kube-controller-manager\0",
)
"""The key prefixes of the records that name the former API servers and leaders.

A prefix that ends with a zero byte matches only that exact key.
"""
SECRETS = b"/registry/secrets/kube-system/"
OTHER_MACHINE_KEYS = (
    SECRETS + b"pybernetes-machines\0",
    SECRETS + b"join-token-",
    SECRETS + b"bootstrap-token-",
)
"""The key prefixes of the list of machines, and of the tokens with which machines join."""


def restored_spec(
    original: ClusterSpec, existing: ClusterSpec | None, overrides: Mapping[str, Any]
) -> ClusterSpec:
    """Return the spec of the restored cluster. Raises ClusterError.

    It starts from `original`, the spec in the backup. `existing` is that of the stopped cluster in
    the data directory, if any, which supplies the MACHINE_FIELDS. `overrides` are the user's flags.
    """
    if overrides.get("etcd_servers"):
        stores = 0
    elif existing is not None and existing.stores:
        stores = existing.stores
    else:
        stores = original.stores or 1
    spec = replace(original, backup_to="", provider_id="", etcd_servers="", stores=stores)
    if existing is not None:
        spec = replace(spec, **{name: getattr(existing, name) for name in MACHINE_FIELDS})
        # The nodes' files stay in place, so they may be older than the backup.
        spec = replace(spec, data_version=min(original.data_version, existing.data_version))
        # The cluster became multi-machine after the backup was made, and it stays so.
        if existing.machine and not original.machine:
            spec = replace(
                spec,
                machine=existing.machine,
                images=existing.images,
                cluster_id=existing.cluster_id,
            )
            spec = replace(spec, node_cpu="", node_memory="")
    if "machine" in overrides and not spec.machine:
        raise ClusterError("--machine-name: the backup is of a single-machine cluster")
    if spec.machine and stores:  # in a multi-machine cluster, a machine has one store member
        spec = replace(spec, stores=1)
    return replace(spec, **overrides)


def only_machine(original: ClusterSpec) -> Machine:
    """Return a record of the machine that made a backup which lists no machines."""
    return Machine(
        name=original.node_name(1),
        state=core.MEMBER,
        subnet=original.first_subnet,
        nodes=original.nodes,
        report=core.Report(address=original.api_address),
    )


def as_machine(
    spec: ClusterSpec, machines: Machines, name: str, host_name: str, preferred_subnet: int
) -> ClusterSpec:
    """Give a restored machine its name and subnet: a former machine's, or new ones.

    If `name` is empty, the machine takes the name of the former machine at the same address. If
    there was none, it is called `host_name`.
    """
    former_machines = list(core.present(machines).values())
    names_at_address = (
        machine.name for machine in former_machines if machine.report.address == spec.api_address
    )
    name = name or next(names_at_address, host_name)
    for machine in former_machines:
        if name == machine.name:
            return replace(spec, machine=name, first_subnet=machine.subnet, nodes=machine.nodes)
        if name in machine.node_names:
            raise ClusterError(f"--machine-name: {name} is a Node of the machine {machine.name}")
    subnet = core.free_subnet(preferred_subnet, former_machines)
    return replace(spec, machine=name, first_subnet=subnet, nodes=1)


def new_epoch(spec: ClusterSpec, specs: Iterable[ClusterSpec], now_s: float) -> ClusterSpec:
    """Return `spec` with a new epoch, in which this is the only control-plane machine.

    The epoch is higher than any that the earlier `specs` have had or have been fenced by. It is a
    timestamp in milliseconds: a counter would give two restores of one archive the same epoch.
    """
    highest_epoch = max(max(earlier.epoch, earlier.fenced_epoch) for earlier in specs)
    return replace(
        spec,
        epoch=max(highest_epoch + 1, int(now_s * 1000)),
        fenced_by="",
        fenced_epoch=0,
        store_peers="",
    )


def restored_keys(
    records: Iterable[KeyValue], spec: ClusterSpec, *, is_drill: bool
) -> list[KeyValue]:
    """Return the keys that a restored cluster starts with. A drill omits the other machines."""
    dropped_prefixes = OLD_SERVER_KEYS + OTHER_MACHINE_KEYS if is_drill else OLD_SERVER_KEYS
    local_node_keys = {
        NODES + spec.node_name(number).encode() for number in range(1, spec.nodes + 1)
    }
    forgets_nodes = is_drill and not spec.has_simulated

    def is_dropped(key: bytes) -> bool:
        if (key + b"\0").startswith(dropped_prefixes):
            return True
        return forgets_nodes and key.startswith(NODES) and key not in local_node_keys

    return [record for record in records if not is_dropped(record.key)]
