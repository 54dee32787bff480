"""Describes the containers of a pod."""

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json

_LISTS = (
    ("", "containers", "containerStatuses"),
    ("ephemeral", "ephemeralContainers", "ephemeralContainerStatuses"),
    ("init", "initContainers", "initContainerStatuses"),
)


def describe(pod: Json) -> list[Json]:
    """Return the protocol's `Container`s: the default one first, init containers last."""
    containers = []
    for role, specs, statuses in _LISTS:
        by_name = {each["name"]: each for each in pod.get("status", {}).get(statuses) or ()}
        for each in pod["spec"].get(specs) or ():
            containers.append(_container(role, each, by_name.get(each["name"], {})))
    default = (pod["metadata"].get("annotations") or {}).get(well_known.DEFAULT_CONTAINER)
    return sorted(containers, key=lambda each: each["name"] != default)


def _container(role: str, spec: Json, status: Json) -> Json:
    resources = spec.get("resources") or {}
    state = status.get("state") or {}
    last = status.get("lastState") or {}
    text = _state(state)
    return {
        "name": spec["name"],
        "role": "sidecar" if role == "init" and spec.get("restartPolicy") == "Always" else role,
        "image": spec.get("image", ""),
        "ports": [_port(each) for each in spec.get("ports") or ()],
        "requests": _amounts(resources.get("requests")),
        "limits": _amounts(resources.get("limits")),
        "state": f"{text}, not ready" if "running" in state and not status.get("ready") else text,
        "lastState": _state(last) if last else "",
        "restarts": status.get("restartCount", 0),
    }


def _state(state: Json) -> str:
    if "running" in state:
        return "Running"
    if (end := state.get("terminated")) is not None:
        return f"{end.get('reason') or 'Terminated'} (exit code {end.get('exitCode', 0)})"
    return str((state.get("waiting") or {}).get("reason") or "Waiting")


def _port(port: Json) -> str:
    text = f"{port.get('containerPort')}/{port.get('protocol', 'TCP')}"
    return f"{text} ({port['name']})" if port.get("name") else text


def _amounts(amounts: Json | None) -> list[str]:
    return [f"{name} {amount}" for name, amount in sorted((amounts or {}).items())]
