"""Settings of API Priority and Fairness, named as kube-apiserver's flags."""

from pybernetes.component.config import option
from pybernetes.primitives.dataclass import dataclass

from .audit import AuditOptions


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowControlOptions(AuditOptions):
    """API Priority and Fairness flags."""

    enable_priority_and_fairness: bool = option(
        True,
        "queue excess requests with API Priority and Fairness; if false, requests over the"
        " in-flight limits are rejected",
    )
    max_requests_inflight: int = option(
        400,
        "maximum concurrent read requests; Priority and Fairness uses the sum of both limits",
        minimum=0,
    )
    max_mutating_requests_inflight: int = option(
        200, "maximum concurrent mutating requests", minimum=0
    )
