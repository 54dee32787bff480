"""Describes the containers of a pod, for its details in the web console."""

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json

_LISTS = (
    ("", "containers", "containerStatuses"),
    ("ephemeral", "ephemeralContainers", "ephemeralContainerStatuses"),
    ("init", "initContainers", "initContainerStatuses"),
)
"""Each role of a container, with its field in a pod's spec and in its status."""


def describe(pod: Json) -> list[Json]:
    """Describe a pod's containers: the default one first, and init containers last.

    static/protocol.d.ts declares the items for the browser, as `Container`.
    """
    containers = []
    for role, spec_field, status_field in _LISTS:
        statuses = pod.get("status", {}).get(status_field) or ()
        status_by_name = {status["name"]: status for status in statuses}
        for spec in pod["spec"].get(spec_field) or ():
            containers.append(_describe_container(role, spec, status_by_name.get(spec["name"], {})))
    default = (pod["metadata"].get("annotations") or {}).get(well_known.DEFAULT_CONTAINER)
    return sorted(containers, key=lambda container: container["name"] != default)


def _describe_container(role: str, spec: Json, status: Json) -> Json:
    resources = spec.get("resources") or {}
    state = status.get("state") or {}
    last = status.get("lastState") or {}
    text = _format_state(state)
    return {
        "name": spec["name"],
        "role": "sidecar" if role == "init" and spec.get("restartPolicy") == "Always" else role,
        "image": spec.get("image", ""),
        "ports": [_format_port(port) for port in spec.get("ports") or ()],
        "requests": _format_amounts(resources.get("requests")),
        "limits": _format_amounts(resources.get("limits")),
        "state": f"{text}, not ready" if "running" in state and not status.get("ready") else text,
        "lastState": _format_state(last) if last else "",
        "restarts": status.get("restartCount", 0),
    }


def _format_state(state: Json) -> str:
    if "running" in state:
        return "Running"
    if (end := state.get("terminated")) is not None:
        return f"{end.get('reason') or 'Terminated'} (exit code {end.get('exitCode', 0)})"
    return str((state.get("waiting") or {}).get("reason") or "Waiting")


def _format_port(port: Json) -> str:
    text = f"{port.get('containerPort')}/{port.get('protocol', 'TCP')}"
    return f"{text} ({port['name']})" if port.get("name") else text


def _format_amounts(amounts: Json | None) -> list[str]:
    return [f"{name} {amount}" for name, amount in sorted((amounts or {}).items())]
