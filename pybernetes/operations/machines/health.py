"""Finds the control-plane machines whose API server or store member is out of service.

An API server stays in the `kubernetes` Endpoints only while it renews a lease through its own store
member. The lease outlasts elections and pauses, and every machine sees the same Endpoints. A server
that is missing there may also have just started, so it is reported only if a read on it fails too.
"""

import asyncio
from typing import Final

from pybernetes.api.core_v1 import Endpoints
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery.errors import NO_QUORUM, ApiError, NotFound

from . import core, fencing
from .core import Machine, Machines

PROBE_S: Final = 4.0
"""Longer than a leader election, and short enough for the deadline of a List call."""


async def problems(spec: ClusterSpec, client: ObjectsClient, machines: Machines) -> dict[str, str]:
    """Return a sentence for each machine that is out of service, by name. Raises ApiError."""
    serving = await _serving_addresses(client)
    async with asyncio.TaskGroup() as tasks:
        probes = {
            machine.name: tasks.create_task(_probe(spec, machine))
            for machine in core.servers(machines)
            if machine.report.address not in serving
        }
    return {name: probe.result() for name, probe in probes.items() if probe.result()}


async def _serving_addresses(client: ObjectsClient) -> set[str]:
    """Return the addresses of the API servers that hold a lease, with a linearizable read."""
    try:
        endpoints = await client.get(Endpoints, "kubernetes", "default")
    except NotFound:
        return set()
    return {address.ip for subset in endpoints.subsets for address in subset.addresses}


async def _probe(spec: ClusterSpec, machine: Machine) -> str:
    """Read through a machine's API server. Return why that fails, or an empty string."""
    name = machine.name
    report = machine.report
    async with dial(f"{report.address}:{report.api_port}", fencing.credentials(spec)) as channel:
        try:
            # The result is not needed, only whether the read succeeds.
            await _serving_addresses(
                ObjectsClient(channel, field_manager="probe", timeout_s=PROBE_S)
            )
        except ApiError as error:
            if error.message == NO_QUORUM:
                return f"{name} is cut off from the store, so its API server refuses requests."
            return (
                f"{name} is down or cut off from the store: its API server does not respond to"
                f" {spec.machine}."
            )
    return ""
