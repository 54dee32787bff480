"""The rule of `pybernetes why` for the faults that the user has caused with `pybernetes node`.

A fault is reported before all else. If it cuts a node from the control plane, it stands in for
every other problem of that node and its pods, whose status is stale.
"""

from collections.abc import Iterator
from typing import Final

from pybernetes.api.core_v1 import Node
from pybernetes.contracts.node_faults import CONTROL_PLANE, Fault

from . import steps
from .findings import Ref
from .inquiry import Cause, Inquiry

REASON: Final = "NodeFault"


def check(inquiry: Inquiry, node_name: str) -> Cause | None:
    """Return the newest fault of a node; None if it has none."""
    faults = inquiry.snapshot.faults.of(node_name)
    return _cause(inquiry, faults[-1], node_name) if faults else None


def hides_status(inquiry: Inquiry, node_name: str) -> bool:
    """Return whether a fault keeps a node from reporting its status and that of its pods."""
    return inquiry.snapshot.faults.is_cut(node_name, CONTROL_PLANE)


def check_all(inquiry: Inquiry) -> Iterator[Cause]:
    """Yield a cause for each node of each fault, even if the snapshot lacks that node."""
    for fault in inquiry.snapshot.faults.faults:
        for node_name in fault.nodes:
            yield _cause(inquiry, fault, node_name)


def _cause(inquiry: Inquiry, fault: Fault, node_name: str) -> Cause:
    # `describe` sorts the names of the nodes, of which there may be thousands.
    summary = inquiry.cached(fault, lambda: f"{fault.describe()}.")
    return Cause(
        reason=REASON,
        summary=summary,
        chain=(Ref.to(Node.resource, "", node_name),),
        evidence=[f"The cluster's owner caused this fault at {fault.since}."],
        next_steps=steps.on_host("End the fault", fault.heal_command),
        merges_by_summary=True,
    )
