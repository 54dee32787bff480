"""Reads and changes the roster: a Secret with a record for each of the cluster's machines.

Each key is a machine's ID, and its value is a `Machine` as JSON. All records are in one object, so
a conditional write keeps names, addresses and subnets unique without a lock. The object is a Secret
because whoever can write it can admit a node, just as with a bootstrap token.
"""

from base64 import b64decode, b64encode
from collections.abc import Callable
from typing import Final

import msgspec

from pybernetes.api.core_v1 import Secret
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.linux.files import replace_file
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import AlreadyExists, Conflict, NotFound

from ..nodes.joining import NAMESPACE
from . import local
from .core import Changes, Machine, Machines

NAME: Final = "pybernetes-machines"
TYPE: Final = "pybernetes.io/machines"

log = get_logger("machines")


def decode(secret: Secret | None) -> Machines:
    """Return the records. A damaged one is logged and left out."""
    machines = {}
    for id, value in (secret.data if secret else {}).items():
        try:
            machines[id] = msgspec.json.decode(b64decode(value), type=Machine)
        except msgspec.DecodeError as error:
            log.error("ignoring a damaged record", secret=NAME, key=id, error=str(error))
    return machines


def save_copy(spec: ClusterSpec, machines: Machines) -> None:
    """Keep the records on this machine's disk; a failure is logged."""
    try:
        replace_file(spec.data_dir / local.ROSTER, msgspec.json.encode(machines))
    except OSError as error:
        log.warning("cannot save a copy of the roster", error=str(error))


def saved_copy(spec: ClusterSpec) -> dict[str, Machine]:
    """Return the records that this machine has last seen, if any. Raises OSError."""
    file = spec.data_dir / local.ROSTER
    try:
        return msgspec.json.decode(file.read_bytes(), type=dict[str, Machine])
    except FileNotFoundError:
        return {}
    except msgspec.DecodeError as error:
        raise ClusterError(f"{file} is damaged ({error}); delete it") from None


async def read(client: ObjectsClient) -> Machines:
    """Return the current records. Raises ApiError."""
    return decode(await _get(client))


async def change(client: ObjectsClient, decide: Callable[[Machines], Changes]) -> Machines:
    """Atomically apply the changes that `decide` returns; return the new records.

    `decide` gets the current records by machine ID. It returns the records to write, with None for
    each one to delete. Raises ApiError, and any error of `decide`.
    """
    while True:
        secret = await _get(client)
        machines = decode(secret)
        changes = {
            id: record for id, record in decide(machines).items() if record != machines.get(id)
        }
        if not changes:
            return machines
        data = {id: None if record is None else _encode(record) for id, record in changes.items()}
        try:
            if secret is None:
                tree = {"metadata": {"name": NAME}, "type": TYPE, "data": data}
                return decode(await client.create(Secret, tree, NAMESPACE))
            patch = {
                "metadata": {"resourceVersion": secret.metadata.resource_version},
                "data": data,
            }
            return decode(await client.patch(Secret, NAME, patch, NAMESPACE))
        except AlreadyExists, Conflict:  # another writer came first, so decide again
            continue


def _encode(record: Machine) -> str:
    return b64encode(msgspec.json.encode(record)).decode()


async def _get(client: ObjectsClient) -> Secret | None:
    try:
        return await client.get(Secret, NAME, NAMESPACE)
    except NotFound:
        return None
