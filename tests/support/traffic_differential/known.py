"""The differences that docs/differences.md allows, by the names of its rows.

A rule names the outcomes of both sides, so a third outcome in the same situation still differs.
"""

from collections import Counter
from collections.abc import Callable

from pybernetes.primitives.dataclass import dataclass

from .connection_themes import SERVER
from .judge import disagreement
from .outcomes import (
    NO_CONNECTION,
    NO_RESPONSE,
    REFUSED,
    RESET,
    STAYS_OPEN,
    TIMED_OUT,
    UNREACHABLE,
    Observation,
    answered_by,
)
from .steps import (
    NODE,
    Ask,
    AwaitFailure,
    Change,
    DeleteService,
    Front,
    History,
    Open,
    Pin,
    Protocol,
    Resolve,
    Roam,
    Sample,
    Send,
    Service,
    SetEndpoints,
    SetReady,
    SetSelected,
    ShowSource,
    Step,
    Wait,
)

SEGMENT_BYTES = 1400
SILENCE_NOTICED_S = 3.0
WITHOUT_WIRE = {
    Protocol.TCP: {REFUSED: RESET, UNREACHABLE: RESET, NO_CONNECTION: NO_RESPONSE},
    Protocol.UDP: {REFUSED: NO_RESPONSE},
}
"""What a client sees instead, if the proxy cannot hold its SYN or send it an ICMP error."""


@dataclass(frozen=True, slots=True)
class Difference:
    """A step whose observations disagree."""

    history: History
    index: int
    ours: Observation
    reference: Observation
    is_rootless: bool = False

    @property
    def step(self) -> Step:
        return self.history.steps[self.index]

    @property
    def earlier_steps(self) -> tuple[Step, ...]:
        return self.history.steps[: self.index]

    @property
    def service(self) -> Service:
        return [step for step in self.earlier_steps if isinstance(step, Service)][-1]

    @property
    def client(self) -> str:
        """The step's own client, or that of the open connection."""
        if isinstance(self.step, Sample | ShowSource | Pin | Roam | Open):
            return self.step.client
        openings = [step for step in self.earlier_steps if isinstance(step, Open)]
        return openings[-1].client if openings else ""

    @property
    def is_service_deleted(self) -> bool:
        return DeleteService() in self.earlier_steps

    @property
    def silence(self) -> str:
        """The outcome of a request whose packets are lost."""
        return NO_CONNECTION if self.history.protocol is Protocol.TCP else NO_RESPONSE

    def is_between(self, *, ours: str, reference: str) -> bool:
        """Return whether each side has this outcome and no other."""
        return self.ours.counts.keys() == {ours} and self.reference.counts.keys() == {reference}


def _unknown_address(difference: Difference) -> bool:
    step = difference.step
    if not isinstance(step, Sample):
        return False
    was_assigned = step.front in (Front.CLUSTER_IP, Front.LOAD_BALANCER)
    is_unknown = step.front is Front.MISSING_PORT or (
        was_assigned and difference.is_service_deleted
    )
    return is_unknown and difference.is_between(ours=REFUSED, reference=difference.silence)


def _refusals_on_the_node(difference: Difference) -> bool:
    step = difference.step
    if not isinstance(step, Sample) or step.client != NODE:
        return False
    if difference.is_between(ours=REFUSED, reference="EPERM"):
        return True
    may_drop = (
        not difference.service.admits_clients or difference.service.internal_policy == "Local"
    )
    if may_drop and difference.is_between(ours=NO_RESPONSE, reference="EPERM"):
        return True
    is_external = step.front in (Front.LOAD_BALANCER, Front.EXTERNAL_IP)
    is_lost = difference.is_between(ours=REFUSED, reference=difference.silence)
    return is_external and is_lost and difference.service.admits_clients


def _stale_udp_flows(difference: Difference) -> bool:
    if not isinstance(difference.step, Ask):
        return False
    last_change = [step for step in difference.earlier_steps if isinstance(step, Change)][-1]
    has_left = last_change in (SetReady(SERVER, False), SetSelected(SERVER, False))
    was_last = difference.history.backends == (SERVER,)
    if not difference.is_service_deleted and not (has_left and was_last):
        return False
    return any(
        difference.is_between(ours=failure, reference=answered_by(SERVER))
        for failure in (REFUSED, NO_RESPONSE)
    )


def _dangling_external_name(difference: Difference) -> bool:
    is_alias = difference.step == Resolve(Front.ALIAS)
    return is_alias and difference.is_between(ours="NXDOMAIN [CNAME]", reference="NOERROR []")


def _silent_peers(difference: Difference) -> bool:
    match difference.history.steps[difference.index - 2 : difference.index + 1]:
        case (Wait(duration_s=silent_s), Send(size_bytes=size_bytes), AwaitFailure()):
            is_acknowledged = silent_s < SILENCE_NOTICED_S and size_bytes > SEGMENT_BYTES
            return is_acknowledged and difference.is_between(ours=STAYS_OPEN, reference=TIMED_OUT)
    return False


def _rootless_external_ips(difference: Difference) -> bool:
    is_external_ip = getattr(difference.step, "front", None) is Front.EXTERNAL_IP
    is_lost = difference.ours.counts.keys() == {difference.silence}
    return difference.is_rootless and is_external_ip and is_lost


def _rootless_host_clients(difference: Difference) -> bool:
    if not difference.is_rootless or difference.client != NODE:
        return False
    if difference.is_between(ours=STAYS_OPEN, reference=TIMED_OUT):
        return True
    if difference.is_between(ours=RESET, reference=NO_CONNECTION):  # it may reach no endpoint
        return True
    substitutes = WITHOUT_WIRE[difference.history.protocol]
    expected: Counter[str] = Counter()
    for outcome, count in difference.reference.counts.items():
        expected[substitutes.get(outcome, outcome)] += count
    return not disagreement(difference.ours, Observation(expected, difference.reference.elapsed_s))


def _local_node_ports(difference: Difference) -> bool:
    step = difference.step
    node_ports = (Front.NODE_PORT, Front.LOOPBACK_NODE_PORT)
    if not isinstance(step, Sample) or step.client != NODE or step.front not in node_ports:
        return False
    slices = [each for each in difference.earlier_steps if isinstance(each, SetEndpoints)]
    if difference.service.external_policy != "Local" or not slices:
        return False
    serving = [endpoint for endpoint in slices[-1].endpoints if endpoint.is_serving]
    if {endpoint.is_local for endpoint in serving} != {True, False}:
        return False
    local_targets = [endpoint.target for endpoint in serving if endpoint.is_local]
    local_outcomes = set(map(answered_by, local_targets))
    if not set(local_targets) <= set(difference.history.backends):  # one is outside the cluster
        local_outcomes |= {difference.silence, UNREACHABLE}
    return difference.ours.counts.keys() <= local_outcomes


ROWS: dict[str, Callable[[Difference], bool]] = {
    "Unknown addresses": _unknown_address,
    "Refusals on the node": _refusals_on_the_node,
    "Stale UDP flows": _stale_udp_flows,
    "Dangling ExternalName": _dangling_external_name,
    "Local NodePorts": _local_node_ports,
    "Silent peers": _silent_peers,
    "Rootless external IPs": _rootless_external_ips,
    "Rootless host clients": _rootless_host_clients,
}


def listed_row(difference: Difference) -> str:
    """Return the row that allows a difference; empty if none does."""
    return next((row for row, allows in ROWS.items() if allows(difference)), "")
