"""Lists the volumes and host ports that a cluster uses outside its data directory. Pure.

A backup archive cannot contain them, and copies of the cluster would share them. So the commands
`save` and `up --from` print these lists as warnings.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from pybernetes.cluster import mounts
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.contracts import ingress_ports, published_ports
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.rpc.etcd.kv_pb2 import KeyValue

from .reclaiming import is_in_data_directory
from .relocation import PODS, SERVICES, VOLUMES, name_of, objects

PREFIXES: Final = (PODS, SERVICES, VOLUMES)
"""The prefixes of the store's keys that this module reads."""
LISTED_MAX: Final = 20
FIELDS_BY_SOURCE: Final = {
    "hostPath": ("path",),
    "local": ("path",),
    "nfs": ("server", "path"),
    "csi": ("driver", "volumeHandle"),
}
"""The volume sources that keep data, each with the fields that describe it."""


def volumes(records: Sequence[KeyValue], spec: ClusterSpec) -> list[str]:
    """Describe the volumes whose data an archive lacks: PVs, pods' own volumes and node mounts."""
    lines = []
    for _, volume in objects(records, VOLUMES):
        name = volume["metadata"]["name"]
        if not is_in_data_directory(volume):
            lines.append(f"{_describe_source(volume['spec']) or 'an external volume'} (PV {name})")
    # The pods and nodes that use each source. The inner dictionary is an ordered set.
    users_by_source: defaultdict[str, dict[str, None]] = defaultdict(dict)
    for pod in _pods(records):
        for source in filter(None, map(_describe_source, pod["spec"].get("volumes", ()))):
            users_by_source[source]["pod {}/{}".format(*name_of(pod))] = None
    for node in spec.kind_nodes:
        for mount in node["mounts"]:
            users_by_source[f"extraMount {mount!r}"][f"node {node['name']}"] = None
    if not mounts.has_whole_host(spec.mounts):  # otherwise the volumes name the host's paths
        lines += (f"--mount {path!r}" for path in mounts.host_paths(spec.mounts))
    for source, (first, *others) in users_by_source.items():
        more = f" and {len(others)} more" if others else ""
        lines.append(f"{source} ({first}{more})")
    return lines


def host_ports(records: Sequence[KeyValue], spec: ClusterSpec) -> list[str]:
    """Describe the fixed ports on which a cluster listens at an address of the host."""
    user_by_port = dict.fromkeys(ingress_ports.parse(spec.ingress).values(), "--ingress")
    for node in spec.kind_nodes:
        for _, host_port, *_ in node["port_mappings"]:
            user_by_port[host_port] = f"extraPortMapping of {node['name']}"
    for _, service in objects(records, SERVICES):
        service_name = "Service {}/{}".format(*name_of(service))
        # The ingress controller's own Service is skipped: its ports on 127.0.0.1 are not fixed.
        if name_of(service) != ingress_ports.SERVICE:
            for port in service["spec"].get("ports", ()):
                if node_port := port.get("nodePort"):
                    user_by_port[node_port] = f"NodePort of {service_name}"
        text = service["metadata"].get("annotations", {}).get(published_ports.ANNOTATION, "")
        with suppress(ValueError):  # the Service publishes no port
            user_by_port |= {
                port.host_port: f"published {service_name}" for port in published_ports.parse(text)
            }
    for pod in _pods(records):
        containers = (*pod["spec"].get("initContainers", ()), *pod["spec"]["containers"])
        for container in containers:
            for port in container.get("ports", ()):
                if number := port.get("hostPort"):
                    user_by_port[number] = "pod {}/{}".format(*name_of(pod))
    return [f"{port} ({user_by_port[port]})" for port in sorted(user_by_port)]


def listing(title: str, lines: Sequence[str]) -> list[str]:
    """Return one message with a title and indented lines, or no message if there are no lines."""
    more = [f"and {len(lines) - LISTED_MAX} more"] if len(lines) > LISTED_MAX else []
    return ["\n  ".join((title, *lines[:LISTED_MAX], *more))] if lines else []


def _pods(records: Iterable[KeyValue]) -> Iterator[Json]:
    """Yield the pods that have not terminated, except mirror pods."""
    for _, pod in objects(records, PODS):
        is_mirror = well_known.MIRROR_POD in pod["metadata"].get("annotations", {})
        if not is_mirror and pod.get("status", {}).get("phase") not in ("Succeeded", "Failed"):
            yield pod


def _describe_source(volume: Json) -> str:
    """Describe a volume's source, such as `hostPath '/data'`; empty if it keeps no data."""
    for kind, fields in FIELDS_BY_SOURCE.items():
        if kind in volume:
            values = filter(None, map(volume[kind].get, fields))
            return f"{kind} {':'.join(values)!r}"
    return ""
