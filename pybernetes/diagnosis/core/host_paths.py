"""The rule of `pybernetes why` for a hostPath that the host has, but the pod's node has not."""

import shlex
from collections.abc import Iterator

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import diagnosed_messages
from pybernetes.machinery.conditions import is_ready
from pybernetes.machinery.host_restrictions import RESTART

from . import steps
from .findings import WARNING, Ref
from .inquiry import Cause, Inquiry

_EXPLANATION = "Each node has its own file system. In a kind config, use extraMounts."
_ADVICE = "If the pod needs the host's files, mount them, beside the cluster's other mounts"


def check(inquiry: Inquiry, pod: Pod) -> Iterator[Cause]:
    """Yield a warning for each such path.

    A pod that works may well want the node's own path, so it is reported only on request.
    """
    works = is_ready(pod) or pod.status.phase == "Succeeded"
    if works and not inquiry.wants_details:
        return
    events = inquiry.warning_events(pod, diagnosed_messages.HOST_PATH_NOT_MOUNTED)
    paths = {diagnosed_messages.parse_host_path_not_mounted(event.message) for event in events}
    for path in sorted(filter(None, paths)):
        yield Cause(
            reason=diagnosed_messages.HOST_PATH_NOT_MOUNTED,
            summary=f"{inquiry.pod_title(pod)} does not see the host's {path}.",
            chain=(Ref.of(pod),),
            evidence=[_EXPLANATION],
            next_steps=steps.on_host(_ADVICE, f"{RESTART} --mount {shlex.quote(path)}"),
            severity=WARNING,
        )
