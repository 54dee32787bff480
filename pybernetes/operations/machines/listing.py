"""The machines in the output of `pybernetes status`."""

import asyncio
from collections.abc import Iterator

from google.protobuf.json_format import MessageToDict

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json
from pybernetes.rpc.machines import v1_pb2 as pb

from ..table import table
from . import client as calls
from . import local
from .core import MUST_REJOIN

RETRY_S = 2.0
HEAD = ("MACHINE", "ROLE", "STATE", "ADDRESS", "VERSION", "CERTIFICATES EXPIRE", "LAST BACKUP")


def observe(spec: ClusterSpec) -> Json:
    """Return `machines`, or `machines_error` if the control plane does not list them."""

    async def list_machines() -> pb.ListMachinesReply:
        async with calls.connect(calls.all_servers(spec), spec.pki / calls.CA) as client:
            request = pb.ListMachinesRequest(secret=local.secret(spec))
            return await client.call(client.stub.List, request, RETRY_S)

    if spec.fenced_by:
        return {"machines_error": local.fenced_text(spec), "fenced_by": spec.fenced_by}
    try:
        reply = asyncio.run(list_machines())
    except (ApiError, OSError) as error:
        return {"machines_error": f"Cannot list the machines: {error}"}
    tree = MessageToDict(
        reply, always_print_fields_with_no_presence=True, preserving_proto_field_name=True
    )
    return {"machines": [{**each.pop("report"), **each} for each in tree["machines"]]}


def is_healthy(listing: Json) -> bool:
    """Return whether all machines in the result of `observe` are Ready."""
    return "machines" in listing and all(each["state"] == "Ready" for each in listing["machines"])


def lines(listing: Json) -> Iterator[str]:
    """Yield the result of `observe` as a table, followed by advice."""
    if "machines_error" in listing:
        yield listing["machines_error"]
        if "fenced_by" not in listing:
            yield 'If most control-plane machines are lost, see "Quorum loss" in docs/backup.md.'
        return
    rows = (
        (
            each["name"],
            each["role"] + (" (leader)" if each["is_leader"] else ""),
            *(each[key] or "-" for key in ("state", "address", "version")),
            *(each[key] or "-" for key in ("certificates_expire", "last_backup")),
        )
        for each in listing["machines"]
    )
    yield from table(HEAD, rows)
    former = [each for each in listing["machines"] if each["state"] == MUST_REJOIN]
    current = [each for each in listing["machines"] if each not in former]
    for server in [each for each in current if each["port"]][: bool(former)]:
        command = local.rejoin_command(f"{server['address']}:{server['port']}")
        yield f"On each machine that must rejoin, run `{command}`; or `pybernetes remove` it here."
    if unfenced := ", ".join(each["name"] for each in former if each["is_unfenced"]):
        yield f"Not reached since the restore, so they may still run the old cluster: {unfenced}"
    if sum(bool(each["peer_port"]) for each in current) == 2:
        yield "With two control-plane machines, the API stops if either fails. Add a third."
