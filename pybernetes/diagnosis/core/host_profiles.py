"""Names the host's AppArmor profile that may have made a container fail, for `pybernetes why`."""

from pybernetes.formats.apparmor_profiles import CONTAINERS_COMMAND

from . import run_events, steps
from .inquiry import Cause, Inquiry
from .probes import ContainerRun


def with_hint(inquiry: Inquiry, run: ContainerRun, cause: Cause) -> Cause:
    """Return the cause of a failure with the profile and its fix, if the node has reported one."""
    status = run.status
    state = status.state.terminated or status.state.running or status.last_state.terminated
    started = state.started_at if state else inquiry.now
    message = run_events.find_message(
        inquiry, run.pod, run.container.name, started, "HostAppArmorProfile"
    )
    if message is None:
        return cause
    # The command comes from this program, never from an event, which others can write.
    text, _, _ = message.partition(". Fix: ")
    advice = "If AppArmor is the cause, load our profile on the node's host, and replace the pod"
    return cause._replace(
        evidence=[*cause.evidence, f"{text}."],
        next_steps=(*cause.next_steps, *steps.on_host(advice, CONTAINERS_COMMAND)),
    )
