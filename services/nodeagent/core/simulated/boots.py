"""Tells which containers of a simulated or fake node have ended with its last stop. Pure.

A *boot* is the ID that a node has between two stops, or FIRST_BOOT if it has never been stopped.
A simulated Node reports it as its `bootID`, and the ID of each container ends with it. So a pod's
status shows which containers are left over from an earlier boot, even after the agent's restart.
"""

from dataclasses import replace
from datetime import datetime
from typing import Final

from pybernetes.api.core_v1 import Node

from ..pods.observed import REBOOTED, REBOOTED_CODE, Observed, Phase

FIRST_BOOT: Final = ""


def reported_boot(node: Node) -> str:
    """Return the boot that a Node reports. The first one has the ID of the machine."""
    info = node.status.node_info
    return FIRST_BOOT if info.boot_id == info.machine_id else info.boot_id


def with_boot(container_id: str, boot: str) -> str:
    """Return the complete ID of a container that starts during this boot."""
    return container_id if boot == FIRST_BOOT else f"{container_id}/{boot}"


def is_of_boot(container_id: str, boot: str) -> bool:
    """Return whether a container has started during its node's current boot."""
    return container_id.endswith(boot)  # before the first stop, all have


def has_rebooted(observed: Observed, boot: str) -> bool:
    """Return whether a pod has had containers, but none since its node's last stop."""
    run_ids = [run.id for runs in observed.runs.values() for run in runs]
    return bool(run_ids) and not any(is_of_boot(run_id, boot) for run_id in run_ids)


def without_earlier_boots(observed: Observed, boot: str, now: datetime) -> Observed:
    """End the containers that were running when the node stopped, as containerd reports them."""
    ended = [
        replace(
            run,
            phase=Phase.EXITED,
            finished_at=now,
            exit_code=REBOOTED_CODE,
            reason=REBOOTED,
        )
        for run in observed.running()
        if not is_of_boot(run.id, boot)
    ]
    return observed.with_runs(ended) if ended else observed
