"""Changes the CPU and memory of a running cluster's nodes. Their agents restart; pods do not."""

import asyncio
import os
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager, suppress
from decimal import Decimal

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster import fault_record
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.contracts import node_size
from pybernetes.contracts.node_agents import SIZE_NOT_ENFORCED
from pybernetes.contracts.node_faults import CONTROL_PLANE
from pybernetes.linux.machine import meminfo
from pybernetes.machinery import quantity
from pybernetes.machinery.errors import ApiError, NotFound
from pybernetes.rules.pod_resources import CPU, MEMORY, Amounts, amounts, requested
from pybernetes.services.nodeagent.core.node.report import memory_of

from .. import admin

PODS_NAMED_MAX = 20
"""How many of a node's pods an error names, the largest first."""
POLL_INTERVAL_S = 0.05
ACTIVE_PODS_SELECTOR = "status.phase!=Succeeded,status.phase!=Failed"


def capacity_of(spec: ClusterSpec) -> Amounts:
    """Return the capacity of each node that is not simulated, in millicores and bytes.

    Where the spec sets no size, a node has the whole machine's CPUs or memory.
    """
    machine_kib = memory_of(meminfo()).total_kib
    return {
        CPU: node_size.cpu_milli(spec.node_cpu) or (os.cpu_count() or 1) * 1000,
        MEMORY: (node_size.memory_kib(spec.node_memory) or machine_kib) * 1024,
    }


def is_smaller(spec: ClusterSpec, saved: ClusterSpec) -> bool:
    """Return whether `spec` gives the nodes less CPU or memory than the `saved` spec."""
    before = capacity_of(saved)
    return any(amount < before[name] for name, amount in capacity_of(spec).items())


def shortages(node: Node, pods: Iterable[Pod], capacity: Mapping[str, int]) -> Iterator[str]:
    """Describe each resource that would shrink below the requests of a node's pods."""
    old_capacity = amounts(node.status.capacity)
    allocatable = amounts(node.status.allocatable)
    requests = {
        f"{pod.metadata.namespace}/{pod.metadata.name}": requested(pod.spec) for pod in pods
    }
    for resource, new_capacity in capacity.items():
        reduction = old_capacity.get(resource, 0) - new_capacity
        remaining = max(0, allocatable.get(resource, 0) - reduction)
        by_pod = {
            pod: request[resource] for pod, request in requests.items() if request.get(resource)
        }
        total = sum(by_pod.values())
        if reduction > 0 and total > remaining:
            yield (
                f"{node.metadata.name} would have {_format_amount(resource, remaining)} allocatable"
                f" {resource}, but its pods request {_format_amount(resource, total)}:"
                f" {_format_largest_requests(resource, by_pod)}"
            )


def _format_largest_requests(resource: str, by_pod: Mapping[str, int]) -> str:
    """List the pods that request the most, such as `default/db (2Gi), default/web (1Gi)`."""
    largest = sorted(by_pod, key=lambda pod: (-by_pod[pod], pod))
    named = [f"{pod} ({_format_amount(resource, by_pod[pod])})" for pod in largest[:PODS_NAMED_MAX]]
    if more := largest[PODS_NAMED_MAX:]:
        named.append(f"and {len(more)} more")
    return ", ".join(named)


def _format_amount(resource: str, amount: int) -> str:
    if resource == CPU:
        return quantity.canonical(f"{amount}m")
    return quantity.format_like(Decimal(amount), "1Ki")  # with a binary suffix, such as Mi


def require_fit(spec: ClusterSpec) -> None:
    """Raise ClusterError if the spec's size would shrink a node below its pods' requests."""

    async def find_shortages() -> list[str]:
        problems: list[str] = []
        async with _connect(spec) as client:
            for node in await _get_nodes(client, spec):
                selector = f"spec.nodeName={node.metadata.name},{ACTIVE_PODS_SELECTOR}"
                pods = await client.list(Pod, field_selector=selector)
                problems += shortages(node, pods.items, capacity_of(spec))
        return problems

    if problems := asyncio.run(find_shortages()):
        advice = "Delete or shrink these pods, or use --force, which leaves them running."
        raise ClusterError("\n  ".join(["the nodes keep their size:", *problems]) + f"\n{advice}")


def wait_resized(spec: ClusterSpec, timeout_s: float) -> None:
    """Wait until no Node reports a size other than the spec's. Raises ClusterError."""
    capacity = capacity_of(spec).items()
    faults = fault_record.read(spec)  # a node that is cut off reports its size once it is healed

    async def wait() -> None:
        async with _connect(spec) as client, asyncio.timeout(timeout_s):
            while True:
                nodes = [
                    node
                    for node in await _get_nodes(client, spec)
                    if not faults.is_cut(node.metadata.name, CONTROL_PLANE)
                ]
                # `<=` tests for a subset: a Node also reports other resources.
                if all(capacity <= amounts(node.status.capacity).items() for node in nodes):
                    return
                await asyncio.sleep(POLL_INTERVAL_S)

    try:
        asyncio.run(wait())
    except TimeoutError as error:
        raise ClusterError(
            f"the nodes do not report their size after {timeout_s:.0f} s; logs are in {spec.logs}"
        ) from error


def warnings(spec: ClusterSpec) -> list[str]:
    """Return a warning for each reason that the Nodes give for not enforcing their size.

    Raises ClusterError.
    """

    async def read() -> list[Node]:
        async with _connect(spec) as client:
            return await _get_nodes(client, spec)

    reasons = {node.metadata.annotations.get(SIZE_NOT_ENFORCED) for node in asyncio.run(read())}
    return sorted(f"Warning: {reason}" for reason in reasons if reason)


async def _get_nodes(client: ObjectsClient, spec: ClusterSpec) -> list[Node]:
    nodes = []
    for number in spec.node_numbers:
        with suppress(NotFound):  # it is about to be added
            nodes.append(await client.get(Node, spec.node_name(number)))
    return nodes


@asynccontextmanager
async def _connect(spec: ClusterSpec) -> AsyncIterator[ObjectsClient]:
    try:
        async with admin.connect(spec) as client:
            yield client
    except (ApiError, OSError) as error:
        raise ClusterError(f"cannot read the nodes and their pods: {error}") from error
