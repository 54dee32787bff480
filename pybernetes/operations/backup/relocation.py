"""Fits the stored objects of a cluster to a copy of it, which has other addresses and paths.

Clusters that run at the same time need different networks, so 127.96.3.4 may become 127.97.3.4. The
functions change *records*: the store's key-value pairs, each of which holds one object. They do no
I/O. `addresses` translates the text, and its doubts are shown to the user.
"""

import base64
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import orjson

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.contracts import local_volumes
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd.kv_pb2 import KeyValue

from .addresses import Moves
from .takeover import NODES

ENCRYPTED: Final = b"k8s:enc:"
PODS: Final = b"/registry/pods/"
SERVICES: Final = b"/registry/services/"
VOLUMES: Final = b"/registry/persistentvolumes/"
LEASES: Final = b"/registry/coordination.k8s.io/leases/"
SECRETS: Final = b"/registry/secrets/"
CONFIG_MAPS: Final = b"/registry/configmaps/"
EVENTS: Final = b"/registry/events/"
ADDRESS_RECORDING_PREFIXES: Final = (
    PODS,
    SERVICES,
    NODES,
    EVENTS,
    b"/registry/endpoints/",
    b"/registry/ranges/",
    b"/registry/discovery.k8s.io/",
    b"/registry/networking.k8s.io/ipaddresses/",
    b"/registry/networking.k8s.io/servicecidrs/",
)
"""The key prefixes of the objects in which the cluster itself records addresses."""
_UID: Final = re.compile(rb"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")

Name = tuple[str, str]
"""The namespace and name of an object."""


@dataclass(frozen=True, slots=True)
class Changes:
    """What a copy did to the addresses in its objects."""

    networks: list[str]
    """The networks that were moved, each as text such as `10.96.0.0/16 to 10.97.0.0/16`."""
    changed: list[str]
    """The objects that were changed, except those to which the cluster itself gives addresses."""
    left: list[str]
    """Each object with the values that were left alone, and may be wrong now."""


def relocation(old: ClusterSpec, new: ClusterSpec) -> Callable[[bytes], bytes]:
    """Return a function that moves the addresses and paths in a text to another cluster."""
    moves = _moves(old, new, {})
    move_paths = _path_mover(old, new)
    return lambda text: move_paths(moves.apply(text, lambda _: None))


def _moves(old: ClusterSpec, new: ClusterSpec, more_networks: Mapping[str, str]) -> Moves:
    """Return the mapping from the old cluster's networks to the new one's."""
    networks = {
        old.pod_cidr: new.pod_cidr,
        old.host_service_cidr: new.host_service_cidr,
        old.service_cidr: new.service_cidr,
    }
    return Moves({**networks, **more_networks})


def _path_mover(old: ClusterSpec, new: ClusterSpec) -> Callable[[bytes], bytes]:
    """Return a function that moves JSON strings with node paths to the new data directory."""
    # The slice drops the closing quote, so these match the start of a JSON string.
    old_dir, new_dir = (orjson.dumps(f"{spec.data_dir}/nodes/node-")[:-1] for spec in (old, new))
    return lambda text: text.replace(old_dir, new_dir)


def objects(records: Iterable[KeyValue], prefix: bytes) -> Iterable[tuple[KeyValue, Json]]:
    """Yield the records of one resource with their objects. Raises ClusterError."""
    for record in records:
        if not record.key.startswith(prefix):
            continue
        if record.value.startswith(ENCRYPTED):
            resource = prefix.split(b"/")[-2].decode()
            raise ClusterError(f"a cluster whose {resource} are encrypted cannot be copied")
        yield record, orjson.loads(record.value)


def relocate(
    records: Sequence[KeyValue], old: ClusterSpec, new: ClusterSpec, pod_cidr: str
) -> Changes:
    """Move the addresses and paths in all records, in place. Raises ClusterError.

    `pod_cidr` is the range in which the new cluster's pods are.
    """
    # A spec from a backup archive has no data directory. The first Node reveals it: an annotation
    # names the root of its local volumes, three levels below the data directory. That Node's
    # podCIDR is the network in which the pods really were.
    actual_pod_networks = {}
    for _, node in objects(records, NODES):
        root = node["metadata"].get("annotations", {}).get(local_volumes.ROOT)
        if root and node["metadata"]["name"] == old.node_name(1):
            old = replace(old, data_dir=Path(root).parent.parent.parent)
            actual_pod_networks[node["spec"].get("podCIDR", old.pod_cidr)] = pod_cidr
    moves = _moves(old, new, actual_pod_networks)
    move_paths = _path_mover(old, new)
    changed_objects = []
    doubtful_objects = []
    for record in records:
        doubts: list[str] = []
        _change_key(record, moves.apply(record.key, doubts.append))
        if record.value.startswith(ENCRYPTED):
            continue
        value = moves.apply(record.value, doubts.append)
        if value != record.value and not record.key.startswith(ADDRESS_RECORDING_PREFIXES):
            changed_objects.append(_display_name(record))
        record.value = move_paths(value)
        doubts += _encoded_entries_with_addresses(record, moves)
        if doubts and not record.key.startswith(EVENTS):
            doubtful_objects.append(f"{_display_name(record)}: {', '.join(dict.fromkeys(doubts))}")
    key_counts = Counter(record.key for record in records)
    if duplicates := [key for key, count in key_counts.items() if count > 1]:
        raise ClusterError(f"--from: two objects would be named {duplicates[0].decode()}")
    moved_networks = [f"{source} to {target}" for source, target in moves.networks.items()]
    return Changes(networks=moved_networks, changed=changed_objects, left=doubtful_objects)


def renew_pod_uids(records: Sequence[KeyValue], new_uid: Callable[[], str]) -> list[str]:
    """Replace the UIDs of all pods in place, also where other objects mention them.

    Return the objects whose names had such a UID, and so have changed. Raises ClusterError.
    """
    new_uid_by_old = {
        pod["metadata"]["uid"].encode(): new_uid().encode() for _, pod in objects(records, PODS)
    }
    renew = partial(_UID.sub, lambda match: new_uid_by_old.get(match[0], match[0]))
    renamed = []
    for record in records:
        if _change_key(record, renew(record.key)):
            renamed.append(_display_name(record))
        if not record.value.startswith(ENCRYPTED):
            record.value = renew(record.value)
    return renamed


def _change_key(record: KeyValue, key: bytes) -> bool:
    """Set a record's key; return whether that is a change. Raises ClusterError."""
    if key == record.key:
        return False
    if record.value.startswith(ENCRYPTED):
        raise ClusterError(f"--from: {_display_name(record)} needs another name, but is encrypted")
    record.key = key
    return True


def _encoded_entries_with_addresses(record: KeyValue, moves: Moves) -> Iterator[str]:
    """Yield the entries of a Secret or of `binaryData` that have an address of the original."""
    field = "data" if record.key.startswith(SECRETS) else "binaryData"
    if moves.networks and record.key.startswith((SECRETS, CONFIG_MAPS)):
        for name, encoded in (orjson.loads(record.value).get(field) or {}).items():
            data = base64.b64decode(encoded or "")
            doubts: list[str] = []
            if moves.apply(data, doubts.append) != data or doubts:
                yield f"{field}.{name}"


def _display_name(record: KeyValue) -> str:
    """Return a record's name for messages, such as `pods/default/web`."""
    return record.key.removeprefix(b"/registry/").decode()


def power_off(records: Sequence[KeyValue], spec: ClusterSpec) -> list[Name]:
    """Mark this machine's pods as not ready, and release their Leases, in place.

    Clients would otherwise see an old Ready condition, and operators would wait for their own
    former leader Leases to expire.

    Return the pods that the caller should wait for: those that were Ready. Pods that mount a pod
    certificate are left out, because its signer may run outside the cluster.
    """
    local_nodes = set() if spec.runtime == "fake" else set(map(spec.node_name, spec.node_numbers))
    awaited_pods = []
    pod_names = set()
    for record, pod in objects(records, PODS):
        if pod["spec"].get("nodeName") in local_nodes:
            pod_names.add(pod["metadata"]["name"])
            was_ready = _mark_not_ready(pod)
            if was_ready and not _needs_signer(pod):
                awaited_pods.append(name_of(pod))
            record.value = orjson.dumps(pod)
    _release_leases(records, pod_names)
    return awaited_pods


def _mark_not_ready(pod: Json) -> bool:
    """Set a pod's readiness conditions to False; return whether it was Ready."""
    was_ready = False
    for condition in pod.get("status", {}).get("conditions", ()):
        if condition["type"] in ("Ready", "ContainersReady") and condition["status"] == "True":
            condition["status"] = "False"
            if condition["type"] == "Ready":
                was_ready = True
    return was_ready


def _release_leases(records: Sequence[KeyValue], pod_names: set[str]) -> None:
    """Release the Leases that these pods hold under an identity that a restart changes."""
    for record, lease in objects(records, LEASES):
        # controller-runtime's identity is POD_UUID; one that is only the pod's name stays valid
        pod_name, separator, _ = lease.get("spec", {}).get("holderIdentity", "").partition("_")
        if separator and pod_name in pod_names:
            lease["spec"]["holderIdentity"] = ""
            record.value = orjson.dumps(lease)


def _needs_signer(pod: Json) -> bool:
    """Return whether a pod mounts a pod certificate, which a signer must issue first."""
    return any(
        "podCertificate" in source
        for volume in pod["spec"].get("volumes", ())
        for source in volume.get("projected", {}).get("sources") or ()
    )


def name_of(tree: Json) -> Name:
    """Return an object's namespace and name."""
    return tree["metadata"].get("namespace", ""), tree["metadata"]["name"]
