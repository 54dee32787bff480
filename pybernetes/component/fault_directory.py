"""The directory through which `pybernetes node` passes node faults to a cluster's services.

It is in the cluster's run directory, so only the cluster's owner can write there. It holds:

- the *record*: the active faults. Services read it when they start, so a fault outlasts them.
- a socket for each *enforcer*: a service that makes its part of the faults real.

A request on a socket is one line, and so is the response: empty for success, otherwise the reason.
APPLY makes the enforcer read the record again. CHECK, followed by a record, asks whether it could
enforce that one completely. `fault_enforcer.py` serves the requests.

The commands import this module, so it must load quickly.
"""

from pathlib import Path
from typing import Final

from pybernetes.contracts import node_faults
from pybernetes.contracts.node_faults import NodeFaults
from pybernetes.linux.files import replace_file

RECORD: Final = "active.json"

APPLY: Final = b"apply"
CHECK: Final = b"check "

# The names of two enforcers. A node agent's is `agent_name`.
PROXY: Final = "proxy"
SIMULATED: Final = "simulated"


def agent_name(node: str) -> str:
    """Return the name of the enforcer that is a node's agent."""
    return f"agent-{node}"


def socket_of(directory: Path, enforcer: str) -> Path:
    """Return the path of an enforcer's socket."""
    return directory / f"{enforcer}.sock"


def read(directory: Path | None) -> NodeFaults:
    """Return the active faults. Raises OSError, and ValueError for a damaged record."""
    if directory is None:
        return NodeFaults()
    path = directory / RECORD
    try:
        return node_faults.parse(path.read_bytes())
    except FileNotFoundError:
        return NodeFaults()
    except ValueError as error:
        raise ValueError(f"{path}: {error}; `pybernetes node heal` ends all faults") from error


def write(directory: Path, faults: NodeFaults) -> None:
    """Replace the record. Raises OSError. Ending all faults needs no free disk space."""
    if faults:
        replace_file(directory / RECORD, node_faults.format(faults))
    else:
        (directory / RECORD).unlink(missing_ok=True)
