"""Runs both servers, compares what they answer to a history, and shrinks one that differs."""

import json
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from pybernetes.machinery import releases
from tests.support import kube_apiserver
from tests.support.apiserver_process import ApiServerProcess
from tests.support.waiting import until

from . import histories, known
from .histories import Step
from .kinds import NAMESPACE, WIDGET_CRD, WIDGETS, Kind
from .player import Player

SHOWN_CHARS_MAX = 400
_LAST_DEFAULT = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas/global-default"
_VERSION = "response.body.metadata.resourceVersion"
_OFF = "ValidatingAdmissionPolicy"
"""Our plugin also type-checks policies, which is the job of Kubernetes' controller manager."""

Servers = tuple[ApiServerProcess, ApiServerProcess]


def run(
    seeds: Iterable[int], directory: Path, report: Callable[[str], object], shrinks: bool = True
) -> int:
    """Report on each seed; return how many differ."""
    failed = 0
    with both(directory) as servers:
        for seed in seeds:
            kind, history = histories.generate(seed)
            history, found = differences(servers, kind, history)
            if found:
                # Whether a write changes the order of managedFields depends on its second, which
                # can differ between the servers.
                history, found = differences(servers, kind, history)
            if found and shrinks:
                history, found = shrunk(servers, kind, history, found)
            lines = [f"seed {seed} ({kind.sample.resource}): {'DIFFERS' if found else 'equal'}"]
            lines += [f"    {step}" for step in history if found]
            report("\n".join([*lines, *(f"  {at}: {values}" for at, values in found.items())]))
            failed += bool(found)
    return failed


@contextmanager
def both(directory: Path) -> Iterator[Servers]:
    """Run ours and the reference; ours emulates the reference's release."""
    with ExitStack() as running:
        real = kube_apiserver.Reference(directory / "reference", "etcd", disabled_plugins=_OFF)
        real.path = str(Path(kube_apiserver.controller_manager() or "").with_name("kube-apiserver"))
        real.store_flags = ("--unsafe-no-fsync",)
        real.flags = ("--allow-privileged",)
        real.flags += ("--api-audiences=https://kubernetes.default.svc.cluster.local",)
        running.enter_context(real.running())
        minor = releases.minor_of(real.request("GET", "/version")[1]["gitVersion"])
        ours = ApiServerProcess(directory / "ours", "pybernetes", disabled_plugins=_OFF)
        ours.flags = (f"--emulated-version=1.{minor}", "--addons=false", "--strict=true")
        ours.flags += ("--enable-priority-and-fairness=true", "--service-cidr=10.96.0.0/16")
        running.enter_context(ours.running())
        for server in (ours, real):
            server.add_namespace(NAMESPACE)
            crds = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
            assert server.request("POST", crds, WIDGET_CRD)[0] == 201
        until(lambda: {each.request("GET", f"/apis/{WIDGETS}")[0] for each in (ours, real)}, {200})
        until(lambda: {each.request("GET", _LAST_DEFAULT)[0] for each in (ours, real)}, {200})
        yield ours, real


def differences(
    servers: Servers, kind: Kind, history: list[Step]
) -> tuple[list[Step], dict[str, str]]:
    """Play a history up to its first difference; return those steps, and what differs."""
    with Player(servers[0], kind) as ours, Player(servers[1], kind) as real:
        for count, step in enumerate(history, 1):
            responses = ours.send(step), real.send(step)
            if known.diverges(kind, step, *responses):
                return history, {}
            found = _differences(kind, "response", *responses)
            if step.subresource == "scale" and not found.keys() - {_VERSION}:
                objects = ours.get(), real.get()
                if known.diverges(kind, step, *objects):
                    return history, {}
                found = found or _differences(kind, "get", *objects)
            if not found and kind.has_controller:
                found = _differences(kind, "get", ours.settled(), real.settled())
            if found:
                return history[:count], found
        views = zip(ours.views(), real.views(), strict=True) if kind.is_stored else ()
        for (name, our_view), (_, real_view) in views:
            if found := _differences(kind, name, our_view, real_view):
                return history, found
    return history, {}


def _differences(kind: Kind, name: str, ours: Any, real: Any) -> dict[str, str]:
    if ours["code"] != real["code"]:
        if known.is_intended(kind, ours, real):
            return {}
        return dict(
            _diff(name, *(f"{it['code']} {it['body'].get('message')}" for it in (ours, real)))
        )
    return dict(_diff(name, known.comparable(kind, ours), known.comparable(kind, real)))


def _diff(path: str, ours: Any, real: Any) -> Iterator[tuple[str, str]]:
    if isinstance(ours, dict) and isinstance(real, dict):
        for key in {**ours, **real}:
            yield from _diff(f"{path}.{key}", ours.get(key, ...), real.get(key, ...))
    elif isinstance(ours, list) and isinstance(real, list) and len(ours) == len(real):
        for index, pair in enumerate(zip(ours, real, strict=True)):
            yield from _diff(f"{path}[{index}]", *pair)
    elif ours != real or type(ours) is not type(real):
        yield path, f"ours {_shown(ours)}, Kubernetes {_shown(real)}"


def _shown(value: Any) -> str:
    return "absent" if value is ... else json.dumps(value, separators=(",", ":"))[:SHOWN_CHARS_MAX]


def shrunk(
    servers: Servers, kind: Kind, history: list[Step], found: dict[str, str]
) -> tuple[list[Step], dict[str, str]]:
    """Leave out each step and each edit without which the same field still differs."""
    for at in reversed(range(len(history))):
        for count in range(len(history[at].edits) + 1, 0, -1) if at < len(history) else ():
            edits = history[at].edits
            fewer = replace(history[at], edits=edits[: count - 1] + edits[count:])
            simpler = [] if count > len(edits) else [fewer]
            steps, still = differences(servers, kind, history[:at] + simpler + history[at + 1 :])
            if still.keys() & found.keys():
                history = steps
                found = still
                if not simpler or at >= len(history):
                    break
    return history, found
