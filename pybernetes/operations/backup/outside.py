"""Lists the volumes and host ports that a cluster uses outside its data directory. Pure.

A backup archive cannot contain them, and copies of the cluster would share them. So the commands
`save` and `up --from` print these lists as warnings.

`keys` are the etcd records of the cluster. `objects` decodes the records of one resource, and
`name_of` returns an object's namespace and name. `spec.kind_nodes` are the nodes of a kind config.
"""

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
"""The prefixes of the store's keys that this module reads."""
LISTED_MAX: Final = 20
SOURCES: Final = {
    "hostPath": ("path",),
    "local": ("path",),
    "nfs": ("server", "path"),
    "csi": ("driver", "volumeHandle"),
}
"""The volume sources that keep data, each with the fields that describe it."""


def volumes(keys: Sequence[KeyValue], spec: ClusterSpec) -> list[str]:
    """Describe the volumes whose data an archive lacks: PVs, pods' own volumes and node mounts."""
    lines = []
    for _, volume in objects(keys, VOLUMES):
        name = volume["metadata"]["name"]
        path = volume["spec"].get("local", {}).get("path", "")
        is_provisioned = local_volumes.NODE in volume["metadata"].get("labels", {})
        is_in_data_directory = is_provisioned and path.endswith(f"/local-volumes/{name}")
        if not is_in_data_directory:
            lines.append(f"{_describe_source(volume['spec']) or 'an external volume'} (PV {name})")
    # The pods and nodes that use each source. The inner dictionary is an ordered set.
    users: defaultdict[str, dict[str, None]] = defaultdict(dict)
    for pod in _pods(keys):
        for source in filter(None, map(_describe_source, pod["spec"].get("volumes", ()))):
            users[source]["pod {}/{}".format(*name_of(pod))] = None
    for node in spec.kind_nodes:
        for mount in node["mounts"]:
            users[f"extraMount {mount!r}"][f"node {node['name']}"] = None
    for source, (first, *others) in users.items():
        more = f" and {len(others)} more" if others else ""
        lines.append(f"{source} ({first}{more})")
    return lines


def host_ports(keys: Sequence[KeyValue], spec: ClusterSpec) -> list[str]:
    """Describe the fixed ports on which a cluster listens at an address of the host."""
    # This maps each port to a description of what uses it.
    users = dict.fromkeys(ingress_ports.parse(spec.ingress).values(), "--ingress")
    for node in spec.kind_nodes:
        for _, host_port, *_ in node["port_mappings"]:
            users[host_port] = f"extraPortMapping of {node['name']}"
    for _, service in objects(keys, SERVICES):
        user = "Service {}/{}".format(*name_of(service))
        # The ingress controller's own Service is skipped: its ports on 127.0.0.1 are not fixed.
        if name_of(service) != ingress_ports.SERVICE:
            for port in service["spec"].get("ports", ()):
                if node_port := port.get("nodePort"):
                    users[node_port] = f"NodePort of {user}"
        text = service["metadata"].get("annotations", {}).get(published_ports.ANNOTATION, "")
        with suppress(ValueError):  # the Service publishes no port
            users |= {port.host_port: f"published {user}" for port in published_ports.parse(text)}
    for pod in _pods(keys):
        containers = (*pod["spec"].get("initContainers", ()), *pod["spec"]["containers"])
        for container in containers:
            for port in container.get("ports", ()):
                if number := port.get("hostPort"):
                    users[number] = "pod {}/{}".format(*name_of(pod))
    return [f"{port} ({users[port]})" for port in sorted(users)]


def listing(title: str, lines: Sequence[str]) -> list[str]:
    """Return one message with a title and indented lines, or no message if there are no lines."""
    more = [f"and {len(lines) - LISTED_MAX} more"] if len(lines) > LISTED_MAX else []
    return ["\n  ".join((title, *lines[:LISTED_MAX], *more))] if lines else []


def _pods(keys: Iterable[KeyValue]) -> Iterator[Json]:
    """Yield the pods that have not terminated, except mirror pods."""
    for _, pod in objects(keys, PODS):
        is_mirror = well_known.MIRROR_POD in pod["metadata"].get("annotations", {})
        if not is_mirror and pod.get("status", {}).get("phase") not in ("Succeeded", "Failed"):
            yield pod


def _describe_source(volume: Json) -> str:
    """Describe a volume's source, such as `hostPath '/data'`; empty if it is not in SOURCES."""
    for kind, fields in SOURCES.items():
        if kind in volume:
            values = filter(None, map(volume[kind].get, fields))
            return f"{kind} {':'.join(values)!r}"
    return ""
