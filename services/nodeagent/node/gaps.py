"""Finds the gaps of this node (`contracts/gaps.py`), and says which ones its Node shows."""

from collections.abc import Mapping
from typing import Final

from pybernetes.contracts import policy_table
from pybernetes.contracts.gaps import Gap, NodeGaps
from pybernetes.machinery.host_restrictions import Restriction

from ..config import Config
from ..runtime.protocol import ContainerRuntime

_ON_EVERY_HOST: Final = {
    Gap.SCTP: Restriction("the proxy does not forward SCTP", "use TCP or UDP"),
    Gap.IPV6: Restriction("pods have only IPv4", "set ipFamilyPolicy: PreferDualStack"),
}
_SYSTEMD_DRIVER: Final = Restriction(
    "the container runtime uses the cgroup driver systemd",
    "pybernetes up --runtime process --name other",
)


def find_gaps(config: Config, runtime: ContainerRuntime) -> NodeGaps:
    """Return the gaps of a runtime that has started. They last until the agent restarts. Blocks."""
    if runtime.name == "fake":
        return NodeGaps()
    restrictions = dict(_ON_EVERY_HOST)
    if not runtime.uses_pod_cgroups:
        restrictions[Gap.POD_MEMORY_LIMIT] = _SYSTEMD_DRIVER
    if runtime.name == "process" and config.is_rootless:
        from ..runtime.process.gaps import rootless_gaps

        restrictions |= rootless_gaps(config, runtime)
    reasons = {gap.value: str(restriction) for gap, restriction in restrictions.items()}
    return NodeGaps(reasons, accepted=config.accept_gap)


def gap_annotations(
    runtime: ContainerRuntime, policy_annotations: Mapping[str, str]
) -> dict[str, str | None]:
    """Return the annotations of the `PolicyGate`, together with those of the node's gaps.

    The gate's verdict on NetworkPolicies can change, as when the host loads a kernel module.
    """
    gaps = runtime.gaps
    policy_state = policy_annotations[policy_table.ANNOTATION]
    if policy_state != policy_table.ENFORCED and runtime.name != "fake":
        # If the runtime has found the same gap, its reason names the fix.
        gaps = gaps._replace(reasons={Gap.NETWORK_POLICY.value: policy_state, **gaps.reasons})
    return {**policy_annotations, **gaps.annotations()}
