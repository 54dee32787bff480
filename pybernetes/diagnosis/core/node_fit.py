"""Compares an unschedulable pod with the nodes, so that the advice can help."""

import re
from collections.abc import Mapping
from decimal import Decimal
from functools import partial
from typing import Final

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery import quantity
from pybernetes.rules import pod_resources, taints
from pybernetes.rules.pod_resources import CPU

from .findings import Ref
from .inquiry import Inquiry

_INSUFFICIENT: Final = re.compile(r"Insufficient ([^\s,]+)")
_MILLI: Final = 1000


def sizes(inquiry: Inquiry, pod: Pod, reasons: str) -> tuple[list[str], str]:
    """Return evidence about each insufficient resource, and advice if no node is large enough."""
    evidence, advice = [], ""
    for name in _INSUFFICIENT.findall(reasons) if inquiry.snapshot.has_read(Node) else ():
        if not (request := pod_resources.requested(pod.spec).get(name)):
            continue
        largest = inquiry.once(("largest", name), partial(_largest, inquiry, name))
        wanted, size = _format(name, request), _format(name, largest)
        evidence.append(f"The pod requests {name}: {wanted}; the largest node has {size}.")
        if request > largest:
            advice = f"No node is large enough, even when empty. Lower the pod's {name} request"
            if name == CPU and wanted.isdecimal():
                advice += f" ({wanted} means whole CPUs; {wanted}m means thousandths)"
    return evidence, advice


def node_to_label(inquiry: Inquiry, pod: Pod, labels: Mapping[str, str]) -> Ref | None:
    """Return a node whose taints and other labels would let it run the pod."""

    def accepts(node: Node) -> bool:
        barring = (each for each in node.spec.taints if each.effect != "PreferNoSchedule")
        return (
            not node.spec.unschedulable
            and all(taints.tolerates(pod.spec.tolerations, each) for each in barring)
            and pod.spec.node_selector.items() <= {**node.metadata.labels, **labels}.items()
        )

    by_name = inquiry.once("nodes", lambda: sorted(inquiry.snapshot.list(Node), key=Ref.of))
    return next(map(Ref.of, filter(accepts, by_name)), None)


def _largest(inquiry: Inquiry, name: str) -> int:
    amounts = (pod_resources.amounts(x.status.allocatable) for x in inquiry.snapshot.list(Node))
    return max((each.get(name, 0) for each in amounts), default=0)


def _format(name: str, amount: int) -> str:
    if name == CPU:
        return quantity.format_like(Decimal(amount) / _MILLI, "1")
    return min((quantity.format_like(Decimal(amount), each) for each in ("1Ki", "1k")), key=len)
