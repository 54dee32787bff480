"""Reads a pod's status as a user would. Pure."""

from .manifests import Json

STARTING = ("ContainerCreating", "PodInitializing")
"""The reasons for waiting that are no error."""


def _statuses(pod: Json) -> list[Json]:
    status = pod["status"]
    return [*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ())]


def _condition(pod: Json, condition_type: str) -> Json:
    conditions = pod["status"].get("conditions", ())
    return next((condition for condition in conditions if condition["type"] == condition_type), {})


def is_ready(pod: Json) -> bool:
    return _condition(pod, "Ready").get("status") == "True"


def is_running(pod: Json) -> bool:
    return any("running" in status["state"] for status in _statuses(pod))


def restart_count(pod: Json) -> int:
    return sum(status["restartCount"] for status in _statuses(pod))


def has_recovered(pod: Json) -> bool:
    """Return whether a pod is ready again after a restart."""
    return restart_count(pod) > 0 and is_ready(pod)


def termination(pod: Json) -> Json | None:
    """Return how the container `main` has ended; None while it has not."""
    states = (status["state"] for status in _statuses(pod) if status["name"] == "main")
    return next((state["terminated"] for state in states if "terminated" in state), None)


def describe_termination(terminated: Json) -> str:
    last_lines = terminated.get("message", "").strip().splitlines()[-1:]
    return " ".join([f"exit code {terminated['exitCode']} ({terminated['reason']})", *last_lines])


def failure(pod: Json) -> str:
    """Return what has gone wrong with a pod; empty if nothing has."""
    if pod["status"].get("reason"):
        return f"{pod['status']['reason']}: {pod['status'].get('message')}"
    for status in _statuses(pod):
        if terminated := status.get("lastState", {}).get("terminated"):
            return f"restarted after {describe_termination(terminated)}"
        terminated = status["state"].get("terminated")
        has_failed = terminated and terminated["exitCode"] != 0
        is_sidecar = status["name"] == "sidecar"  # it is stopped when the pod is done
        # The moment before a restart is seen only by chance, so it must not decide the symptom.
        if has_failed and not is_sidecar and not _restarts(pod):
            return describe_termination(terminated)
        waiting = status["state"].get("waiting")
        if waiting and waiting.get("reason") not in STARTING:
            return f"{waiting.get('reason')}: {waiting.get('message')}"
    return ""


def _restarts(pod: Json) -> bool:
    """Return whether the node will restart a pod's failed containers."""
    return pod["spec"]["restartPolicy"] != "Never" and "deletionTimestamp" not in pod["metadata"]


def obstacle(pod: Json) -> str:
    """Return why a pod is not ready, if that is a failure once it lasts; otherwise empty."""
    scheduled = _condition(pod, "PodScheduled")
    if scheduled.get("status") == "False":
        return f"{scheduled['reason']}: {scheduled['message']}"
    return "running, but not ready" if is_running(pod) and not is_ready(pod) else ""
