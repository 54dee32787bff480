"""Stops and pauses simulated nodes for `pybernetes node`.

Either fault makes a node unreachable. A stop also gives it a new boot; see
`core/simulated/boots.py`. A stopped node cannot report that boot, so a file keeps it meanwhile.
"""

import json
import random
from contextlib import suppress
from pathlib import Path
from typing import Final
from uuid import UUID

from pybernetes.contracts.node_faults import Kind, NodeFaults
from pybernetes.linux.files import replace_file
from pybernetes.logs import get_logger
from pybernetes.primitives.phrases import format_names

from .nodes import Nodes

BOOTS_FILE: Final = "simulated-boots.json"
"""The newest boot of each node that has been stopped, in the directory of the node faults."""
KNOWN_TIMEOUT_S: Final = 3.0
"""How long a check waits for the first list of the Nodes."""

log = get_logger("node-faults")


class SimulatedEnforcer:
    """The `Enforcer` of all simulated nodes."""

    def __init__(self, directory: Path, nodes: Nodes, rng: random.Random) -> None:
        self._rng = rng
        self._nodes = nodes
        self._boots_file = directory / BOOTS_FILE
        self._boots = _read_boots(self._boots_file)
        self._stopped: set[str] = set()

    async def refusal(self, faults: NodeFaults) -> str:
        isolated_sides = {
            side
            for fault in faults.faults
            if fault.kind is Kind.ISOLATE
            for side in fault.nodes | fault.peers
        }
        if isolated_sides and not await self._nodes.wait_until_known(KNOWN_TIMEOUT_S):
            return "the simulated nodes are still starting; try again"
        simulated = [side for side in isolated_sides if self._nodes.block(side) is not None]
        if not simulated:
            return ""
        return (
            f"simulated nodes have no network to cut: {format_names(simulated)}; pause them"
            " instead, which looks the same to the control plane"
        )

    async def enforce(self, faults: NodeFaults) -> None:
        stopped = _nodes_with(faults, Kind.STOP)
        if newly_stopped := stopped - self._stopped:
            self._boots |= {name: self._new_boot() for name in newly_stopped}
            self._save_boots()
        self._stopped = stopped
        paused = _nodes_with(faults, Kind.PAUSE)
        self._nodes.set_faults(stopped=stopped, paused=paused, boots=dict(self._boots))

    def _save_boots(self) -> None:
        """Write the file, or else remove it: a fault must hold even on a full disk."""
        try:
            replace_file(self._boots_file, json.dumps(self._boots).encode(), fsync=False)
        except OSError as error:
            log.warning("cannot record the boots of stopped nodes", error=str(error))
            # After a restart, its outdated boots would override those that the Nodes report.
            with suppress(OSError):  # it is missing, or the disk is read-only
                self._boots_file.unlink()

    def _new_boot(self) -> str:
        return str(UUID(bytes=self._rng.randbytes(16), version=4))


def _nodes_with(faults: NodeFaults, kind: Kind) -> set[str]:
    return {name for fault in faults.faults if fault.kind is kind for name in fault.nodes}


def _read_boots(file: Path) -> dict[str, str]:
    """Return the recorded boots. A power loss of the host may have left the file empty."""
    try:
        return dict(json.loads(file.read_bytes()))
    except FileNotFoundError, ValueError:
        return {}
