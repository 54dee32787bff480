"""Builds /metrics/targets, the scrape targets for Prometheus HTTP service discovery. Pure.

Differs: Kubernetes has no such path. Some builds of Prometheus lack Kubernetes discovery, and no
API object exposes the control plane's loopback ports to other machines.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from pybernetes.contracts import node_agents
from pybernetes.contracts.metrics_targets import JOBS, Target
from pybernetes.machinery.resource import Json

from . import trees

KUBELET_PATHS: Final = ("/metrics", "/metrics/cadvisor", "/metrics/probes")


def agent_address(node: Json) -> str:
    """Return the address of a Node's agent, or "" if it has not reported one."""
    annotated_address = trees.annotations_of(node).get(node_agents.ADDRESS)
    if annotated_address:
        return str(annotated_address)
    port = trees.int_at(node, "status.daemonEndpoints.kubeletEndpoint.Port")
    for address_type in ("InternalIP", "Hostname"):
        for address in trees.list_at(node, "status.addresses"):
            host = address.get("address")
            if address.get("type") == address_type and port and host:
                return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    return ""


def groups(local: Sequence[Target], nodes: Iterable[Json]) -> Iterator[Json]:
    """Yield target groups for local components, kubelets, and components that kubelets proxy."""
    yield from map(_target_group, local)
    scraped_directly = {(target.job, target.instance) for target in local}
    for node in nodes:
        name = node["metadata"]["name"]
        address = agent_address(node)
        if not address:
            continue
        for path in KUBELET_PATHS:
            kubelet = Target(
                job="kubelet", instance=address, scheme="https", address=address, path=path
            )
            yield _target_group(kubelet, node=name, metrics_path=path)
        # An agent relays the metrics of the components that this annotation of its Node lists.
        relayed_jobs = trees.annotations_of(node).get(node_agents.RELAYED_METRICS, "").split(",")
        for job in JOBS:
            if job in relayed_jobs and (job, name) not in scraped_directly:
                path = f"/metrics/relay/{job}"
                relayed = Target(job=job, instance=name, scheme="https", address=address, path=path)
                yield _target_group(relayed)


def _target_group(target: Target, **labels: str) -> Json:
    labels |= {"job": target.job, "instance": target.instance}
    labels |= {"__scheme__": target.scheme, "__metrics_path__": target.path}
    return {"targets": [target.address], "labels": labels}
