"""Names what a cluster uses outside its data directory, which copies of it would share. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.contracts import ingress_ports, local_volumes, published_ports
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.rpc.etcd.kv_pb2 import KeyValue

from .relocation import PODS, SERVICES, VOLUMES, name_of, objects

PREFIXES: Final = (PODS, SERVICES, VOLUMES)
"""The keys that are read."""
LISTED_MAX: Final = 20
SOURCES: Final = {
    "hostPath": ("path",),
    "local": ("path",),
    "nfs": ("server", "path"),
    "csi": ("driver", "volumeHandle"),
}
"""The volume sources that keep data, each with the fields that describe it."""


def volumes(keys: Sequence[KeyValue], spec: ClusterSpec) -> list[str]:
    """Describe the volumes whose data an archive lacks: each PV, and each other source."""
    lines = []
    for _, volume in objects(keys, VOLUMES):
        name = volume["metadata"]["name"]
        path = volume["spec"].get("local", {}).get("path", "")
        is_provisioned = local_volumes.NODE in volume["metadata"].get("labels", {})
        if not (is_provisioned and path.endswith(f"/local-volumes/{name}")):
            lines.append(f"{_source(volume['spec']) or 'an external volume'} (PV {name})")
    users: defaultdict[str, dict[str, None]] = defaultdict(dict)
    for pod in _pods(keys):
        for source in filter(None, map(_source, pod["spec"].get("volumes", ()))):
            users[source]["pod {}/{}".format(*name_of(pod))] = None
    for node in spec.kind_nodes:
        for each in node["mounts"]:
            users[f"extraMount {each!r}"][f"node {node['name']}"] = None
    for source, (first, *others) in users.items():
        lines.append(f"{source} ({first}{f' and {len(others)} more' if others else ''})")
    return lines


def host_ports(keys: Sequence[KeyValue], spec: ClusterSpec) -> list[str]:
    """Describe the fixed ports on which a cluster listens at an address of the host."""
    found = dict.fromkeys(ingress_ports.parse(spec.ingress).values(), "--ingress")
    for node in spec.kind_nodes:
        found |= {each[1]: f"extraPortMapping of {node['name']}" for each in node["port_mappings"]}
    for _, service in objects(keys, SERVICES):
        user = "Service {}/{}".format(*name_of(service))
        if name_of(service) != ingress_ports.SERVICE:  # its ports on 127.0.0.1 are chosen
            ports = (each.get("nodePort") for each in service["spec"].get("ports", ()))
            found |= dict.fromkeys(filter(None, ports), f"NodePort of {user}")
        text = service["metadata"].get("annotations", {}).get(published_ports.ANNOTATION, "")
        with suppress(ValueError):  # there is none
            found |= {each.host_port: f"published {user}" for each in published_ports.parse(text)}
    for pod in _pods(keys):
        containers = (*pod["spec"].get("initContainers", ()), *pod["spec"]["containers"])
        for port in (port for each in containers for port in each.get("ports", ())):
            if number := port.get("hostPort"):
                found[number] = "pod {}/{}".format(*name_of(pod))
    return [f"{port} ({found[port]})" for port in sorted(found)]


def listing(title: str, lines: Sequence[str]) -> list[str]:
    """Return a title with indented lines; nothing if there are none."""
    more = [f"and {len(lines) - LISTED_MAX} more"] if len(lines) > LISTED_MAX else []
    return ["\n  ".join((title, *lines[:LISTED_MAX], *more))] if lines else []


def _pods(keys: Iterable[KeyValue]) -> Iterator[Json]:
    """Yield the pods that have not terminated, except mirror pods."""
    for _, pod in objects(keys, PODS):
        is_mirror = well_known.MIRROR_POD in pod["metadata"].get("annotations", {})
        if not is_mirror and pod.get("status", {}).get("phase") not in ("Succeeded", "Failed"):
            yield pod


def _source(volume: Json) -> str:
    for kind, fields in SOURCES.items():
        if kind in volume:
            return f"{kind} {':'.join(filter(None, map(volume[kind].get, fields)))!r}"
    return ""
