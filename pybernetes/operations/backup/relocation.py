"""Fits the stored objects of a cluster to a copy of it, which has other addresses and paths. Pure.

Clusters that run at the same time need different networks, so 127.96.3.4 may become 127.97.3.4.
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

import orjson

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.contracts import local_volumes
from pybernetes.machinery.resource import Json
from pybernetes.rpc.etcd.kv_pb2 import KeyValue

from .takeover import NODES

ENCRYPTED: Final = b"k8s:enc:"
PODS: Final = b"/registry/pods/"
SERVICES: Final = b"/registry/services/"
VOLUMES: Final = b"/registry/persistentvolumes/"
LEASES: Final = b"/registry/coordination.k8s.io/leases/"
_ADDRESS: Final = re.compile(rb"(?<![\d.])\d{1,3}\.\d{1,3}\.(?=\d+\.\d)")
_UID: Final = re.compile(rb"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")

Name = tuple[str, str]
"""The namespace and name of an object."""


def relocation(
    old: ClusterSpec, new: ClusterSpec, networks: Mapping[str, str] = {}
) -> Callable[[bytes], bytes]:
    """Return a function that moves the addresses and paths in a text to another cluster.

    `networks` are further /16s to move.
    """

    def prefix(cidr: str) -> bytes:
        return "{}.{}.".format(*cidr.split(".")).encode()

    moved = {old.pod_cidr: new.pod_cidr, old.service_cidr: new.service_cidr}
    prefixes = {prefix(a): prefix(b) for a, b in (*moved.items(), *networks.items())}
    old_dir, new_dir = (orjson.dumps(f"{each.data_dir}/nodes/node-")[:-1] for each in (old, new))

    def move(text: bytes) -> bytes:
        if any(before != after and before in text for before, after in prefixes.items()):
            text = _ADDRESS.sub(lambda found: prefixes.get(found[0], found[0]), text)
        return text.replace(old_dir, new_dir)

    return move


def objects(keys: Iterable[KeyValue], prefix: bytes) -> Iterable[tuple[KeyValue, Json]]:
    """Yield the records of one resource with their objects. Raises ClusterError."""
    for each in (each for each in keys if each.key.startswith(prefix)):
        resource = prefix.split(b"/")[-2].decode()
        if each.value.startswith(ENCRYPTED):
            raise ClusterError(f"a cluster whose {resource} are encrypted cannot be copied")
        yield each, orjson.loads(each.value)


def relocate(keys: Sequence[KeyValue], old: ClusterSpec, new: ClusterSpec, pod_cidr: str) -> None:
    """Change the keys in place. `pod_cidr` is the range in which the new cluster's pods are."""
    networks = {}
    for _, node in objects(keys, NODES):
        root = node["metadata"].get("annotations", {}).get(local_volumes.ROOT)
        if root and node["metadata"]["name"] == old.node_name(1):
            old = replace(old, data_dir=Path(root).parent.parent.parent)
            networks[node["spec"].get("podCIDR", old.pod_cidr)] = pod_cidr
    move = relocation(old, new, networks)
    for each in _readable(keys):
        each.key, each.value = move(each.key), move(each.value)


def renew_pod_uids(keys: Sequence[KeyValue], new_uid: Callable[[], str]) -> None:
    """Replace the UIDs of all pods in place, also where other objects refer to them."""
    uids = {pod["metadata"]["uid"].encode(): new_uid().encode() for _, pod in objects(keys, PODS)}
    for each in _readable(keys):
        each.value = _UID.sub(lambda found: uids.get(found[0], found[0]), each.value)


def power_off(keys: Sequence[KeyValue], spec: ClusterSpec) -> list[Name]:
    """Record in place that no pod of the machine runs; return the pods that were Ready.

    Clients would otherwise see an old Ready condition, and operators would wait for their own
    former leader Leases to expire.
    """
    nodes = set(map(spec.node_name, spec.node_numbers if spec.runtime != "fake" else ()))
    ready, holders = [], set()
    for record, pod in objects(keys, PODS):
        if pod["spec"].get("nodeName") in nodes:
            holders.add(pod["metadata"]["name"])
            for each in pod.get("status", {}).get("conditions", ()):
                if each["type"] in ("Ready", "ContainersReady") and each["status"] == "True":
                    ready += [name_of(pod)] * (each["type"] == "Ready")
                    each["status"] = "False"
            record.value = orjson.dumps(pod)
    for record, lease in objects(keys, LEASES):
        # controller-runtime's identity is POD_UUID; one that is only the pod's name stays valid
        pod_name, separator, _ = lease.get("spec", {}).get("holderIdentity", "").partition("_")
        if separator and pod_name in holders:
            lease["spec"]["holderIdentity"] = ""
            record.value = orjson.dumps(lease)
    return ready


def _readable(keys: Iterable[KeyValue]) -> Iterable[KeyValue]:
    return (each for each in keys if not each.value.startswith(ENCRYPTED))


def name_of(tree: Json) -> Name:
    """Return an object's namespace and name."""
    return tree["metadata"].get("namespace", ""), tree["metadata"]["name"]
