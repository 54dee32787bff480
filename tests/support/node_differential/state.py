"""What is compared of a pod, without what may differ between any two clusters."""

import re
from collections import Counter
from collections.abc import Iterator
from functools import lru_cache
from itertools import permutations
from typing import Any

import orjson

from .histories import Json
from .sides import Side

State = dict[str, Any]
"""Values by path."""
MASKS = {
    r"\d{4}-\d\d-\d\dT[\d:]+Z": "TIME",
    r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}": "UID",
    r"(containerd|process)://[^\"]+": "ID",
    r"10\.244\.\d+\.\d+\b": "IP",
    r"kube-api-access-\w+": "kube-api-access",
    r"used: \d+": "used: N",
    r"back-off \w+ restarting": "back-off restarting",
    r"ErrImagePull|ImagePullBackOff": "ErrImagePull or ImagePullBackOff",
    r"image can't be pulled|trying and failing to pull image": "image can't be pulled",
}
RESTARTS_MAX = 2
MESSAGE_CHARACTERS_MAX = 1000
EVENT_BURST = 25
"""A kubelet drops a pod's events of one type beyond this many."""


def masked(text: str) -> str:
    for pattern, mask in MASKS.items():
        text = re.sub(pattern, mask, text)
    return text


def state_of(side: Side, name: str) -> State:
    """Return the status and the event reasons of a pod."""
    if not (versions := side.versions[name]):
        return {}
    state = {**_status(orjson.dumps(versions[-1]["status"])), "rebooted": name in side.rebooted}
    for event in [*side.events[name].values()]:
        container = event["involvedObject"].get("fieldPath", "").partition("{")[2].rstrip("}")
        state[f"event {event['type']} {event['reason']} {container}".strip()] = True
    return state


@lru_cache(maxsize=100)  # statuses are polled
def _status(text: bytes) -> State:
    status = orjson.loads(masked(text.decode()))
    state = dict(_flat("", status))
    state["conditions"] = [each["type"] for each in status.get("conditions", ())]
    for key, value in state.items():
        if key.startswith("hostIP"):
            state[key] = "IP"
        elif key.endswith("restartCount"):  # in a crash loop, it depends on the time
            state[key] = min(value, RESTARTS_MAX)
        elif key.endswith("message"):  # a long one is cut, after addresses of any length
            state[key] = value[-MESSAGE_CHARACTERS_MAX:]
    return state


def exhausted_types(side: Side, name: str) -> list[str]:
    """Return the types of events that a node may have dropped."""
    counts = Counter[str]()
    for event in [*side.events[name].values()]:
        counts[event["type"]] += event.get("count", 1)
    return [kind for kind, count in counts.items() if count >= EVENT_BURST - 1]


def logs_of(side: Side, name: str) -> State:
    """Return what `kubectl logs` shows of each container."""
    pod = side.versions[name][-1]
    logs = State()
    if "deletionTimestamp" in pod["metadata"]:  # its containers are removed at some point
        return logs
    for kind in ("initContainers", "containers", "ephemeralContainers"):
        for container in (each["name"] for each in pod["spec"].get(kind, ())):
            status, body = side.request("GET", f"pods/{name}/log?container={container}")
            text = body.decode() if status == 200 else f"{status}: {orjson.loads(body)['message']}"
            logs[f"log of {container}"] = masked(text).splitlines()
    return logs


def reversed_orders(ours: list[Json], reference: list[Json]) -> Iterator[str]:
    """Yield the changes that come in one order on one side, and in the other on the other.

    Either side may combine changes into one update, or skip a brief state.
    """
    own = _milestones(ours)
    theirs = _milestones(reference)
    for a, b in permutations(sorted(own.keys() & theirs.keys()), 2):
        if own[a] < own[b] and theirs[a] > theirs[b]:
            yield f"{a} before {b}"


def _milestones(versions: list[Json]) -> dict[str, int]:
    """Return when the pod first had each phase, and each condition was first true."""
    first: dict[str, int] = {}
    for index, status in enumerate(each["status"] for each in versions):
        true = (x["type"] for x in status.get("conditions", ()) if x["status"] == "True")
        for each in (status["phase"], *true):
            first.setdefault(each, index)
    return first


def _flat(path: str, value: Any) -> Iterator[tuple[str, Any]]:
    if isinstance(value, dict) and value:
        for key, each in value.items():
            yield from _flat(f"{path}.{key}" if path else key, each)
    elif isinstance(value, list) and value and isinstance(value[0], dict):
        for index, each in enumerate(value):
            label = each.get("mountPath") or each.get("name") or each.get("type") or index
            yield from _flat(f"{path}[{label}]", each)
    else:
        yield path, value
