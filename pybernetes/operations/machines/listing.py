"""Lists a cluster's machines for the output of `pybernetes status` and `pybernetes why`."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress

from google.protobuf.json_format import MessageToDict

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.machinery.errors import ApiError, Timeout, Unavailable
from pybernetes.machinery.resource import Json
from pybernetes.rpc.machines import v1_pb2 as pb

from ..table import table
from . import client as calls
from . import local, peers, roster
from .core import MUST_REJOIN

RETRY_S = 2.0
ADVICE = (
    "Start or reconnect it before you stop another control-plane machine; see"
    ' "A machine is down or cut off" in docs/runbook.md.'
)
COLUMNS = ("MACHINE", "ROLE", "STATE", "ADDRESS", "VERSION", "CERTIFICATES EXPIRE", "LAST BACKUP")


async def observe(spec: ClusterSpec) -> Json:
    """Return a listing: JSON with the key `machines`, or `machines_error` if the call fails."""
    if spec.fenced_by:
        return {"machines_error": local.fenced_text(spec), "fenced_by": spec.fenced_by}
    try:
        reply = await _list(spec)
    except (Unavailable, Timeout) as error:
        return {
            "machines_error": f"Cannot list the machines: {await _describe_outage(spec) or error}"
        }
    except (ApiError, OSError) as error:
        return {"machines_error": f"Cannot list the machines: {error}"}
    tree = MessageToDict(
        reply, always_print_fields_with_no_presence=True, preserving_proto_field_name=True
    )
    # The fields that a machine reports about itself are merged into its entry.
    return {"machines": [{**machine.pop("report"), **machine} for machine in tree["machines"]]}


async def _list(spec: ClusterSpec) -> pb.ListMachinesReply:
    """Return the first reply of a control-plane machine. Raises ApiError, OSError.

    The first call starts at once, and prefers the first server in this machine's list. Each other
    server is asked after RETRY_S, even if that call has not failed yet, because a machine that is
    cut off is slow to fail.
    """
    request = pb.ListMachinesRequest(secret=local.secret(spec))
    failures: list[ApiError | OSError] = []

    async def ask(target: str, after_s: float) -> pb.ListMachinesReply | None:
        await asyncio.sleep(after_s)
        try:
            async with calls.connect(target, spec.pki / calls.CA) as client:
                return await client.call(client.stub.List, request, RETRY_S)
        except (ApiError, OSError) as error:
            failures.append(error)
            return None

    others = local.read_servers(local.servers_file(spec))[1:]
    async with asyncio.TaskGroup() as tasks:
        attempts = [tasks.create_task(ask(calls.all_servers(spec), after_s=0))]
        attempts += [tasks.create_task(ask(server, after_s=RETRY_S)) for server in others]
        for attempt in asyncio.as_completed(attempts):
            if (reply := await attempt) is not None:
                for task in attempts:
                    task.cancel()
                return reply
    raise failures[0]


async def _describe_outage(spec: ClusterSpec) -> str:
    """Return which control-plane machines this one cannot reach; empty if it reaches all."""
    servers = dict.fromkeys(local.read_servers(local.servers_file(spec)), "control plane")
    with suppress(ClusterError, OSError):  # the addresses are enough without the names
        servers |= peers.servers(spec, roster.saved_copy(spec))
    if not spec.worker:
        servers.pop(local.own_server(spec), None)
    if not (silent := await peers.silent(servers)):
        return ""
    return f"{spec.machine} is cut off from the store, and cannot reach {peers.describe(silent)}."


def problems(listing: Json) -> dict[str, str]:
    """Return what is wrong with the control planes in the result of `observe`, by machine."""
    return {
        machine["name"]: machine["problem"]
        for machine in listing.get("machines", ())
        if machine["problem"]
    }


def is_healthy(listing: Json) -> bool:
    """Return whether all machines in the result of `observe` are Ready."""
    return "machines" in listing and all(
        machine["state"] == "Ready" for machine in listing["machines"]
    )


def lines(listing: Json) -> Iterator[str]:
    """Yield the result of `observe` as a table, followed by advice."""
    if "machines_error" in listing:
        yield listing["machines_error"]
        if "fenced_by" not in listing:
            yield 'If most control-plane machines are lost, see "Quorum loss" in docs/backup.md.'
        return
    rows = (
        (
            machine["name"],
            machine["role"] + (" (leader)" if machine["is_leader"] else ""),
            machine["state"] or "-",
            machine["address"] or "-",
            machine["version"] or "-",
            machine["certificates_expire"] or "-",
            machine["last_backup"] or "-",
        )
        for machine in listing["machines"]
    )
    yield from table(COLUMNS, rows)
    yield from _advice(listing)


def _advice(listing: Json) -> Iterator[str]:
    """Yield what to do about machines that are down or must rejoin, and about a fragile quorum."""
    for problem in problems(listing).values():
        yield from (problem, ADVICE)
    must_rejoin = [machine for machine in listing["machines"] if machine["state"] == MUST_REJOIN]
    current = [machine for machine in listing["machines"] if machine not in must_rejoin]
    # Only control-plane machines have a `port`, and only members of the store a `peer_port`.
    servers = [machine for machine in current if machine["port"]]
    if must_rejoin and servers:
        server = servers[0]
        command = local.rejoin_command(f"{server['address']}:{server['port']}")
        yield f"Run `{command}` on each machine that must rejoin, or `pybernetes remove` it here."
    if unfenced := ", ".join(machine["name"] for machine in must_rejoin if machine["is_unfenced"]):
        yield f"Not reached since the restore, so they may still run the old cluster: {unfenced}"
    store_members = [machine for machine in current if machine["peer_port"]]
    if len(store_members) == 2:
        yield "With two control-plane machines, the API stops if either fails. Add a third."
