"""Generates what happens to one workload: releases, outages, pruning, scaling and crashes."""

import random
from dataclasses import dataclass, field
from typing import Any

from pybernetes.contracts.auto_rollback import DEADLINE, WINDOW
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json

FAULTS = ("crashes", "hangs", "no image", "late image", "late Secret", "typo", "too big", "refused")
"""A typo is in the ConfigMap. What is late appears at the event `supply`."""


@dataclass(frozen=True)
class Release:
    number: int
    fault: str = ""
    migrates: bool = False
    """Whether its first pod changes the database so that no earlier release can start."""
    config_map: str = "settings"
    container: str = "main"
    variables: tuple[str, ...] = ()
    cpu: str = "100m"

    @property
    def template(self) -> Json:
        container: Json = {
            "name": self.container,
            "image": f"app:{self.number}",
            "env": [{"name": each, "value": "1"} for each in ("PORT", *self.variables)],
            "envFrom": [{"configMapRef": {"name": self.config_map}}],
            "resources": {"requests": {"cpu": "3" if self.fault == "too big" else self.cpu}},
        }
        if self.fault == "late Secret":
            container["envFrom"].append({"secretRef": {"name": f"key-{self.number}"}})
        spec = {"containers": [container], "terminationGracePeriodSeconds": 1}
        return {"metadata": {"labels": {"app": "quota-api"}}, "spec": spec}


@dataclass(frozen=True)
class History:
    kind: str = "Deployment"
    spec: Json = field(default_factory=dict)
    applier: str = "server-side"
    """Also `client-side`, `helm 3`, or `gitops`, which applies again whenever the spec differs."""
    has_probe: bool = True
    outage_effect: str = "exits"
    """What running pods do without the database; or `unready`."""
    events: tuple[tuple[float, str, Any], ...] = ()
    """The seconds to wait, what happens then, and its argument. Release 0 runs before them."""

    def manifest(self, release: Release) -> Json:
        annotations = {well_known.CHANGE_CAUSE: f"app:{release.number}", WINDOW: "3m"}
        deadline = {"progressDeadlineSeconds": 120} if self.kind == "Deployment" else {}
        return {
            "apiVersion": "apps/v1",
            "kind": self.kind,
            "metadata": {
                "name": "quota-api",
                "annotations": annotations if deadline else annotations | {DEADLINE: "2m"},
            },
            "spec": {
                "selector": {"matchLabels": {"app": "quota-api"}},
                "template": release.template,
                **deadline,
                **self.spec,
            },
        }


def generate(rng: random.Random) -> History:
    kind = rng.choice(["Deployment", "Deployment", "Deployment", "StatefulSet", "DaemonSet"])
    has_probe = rng.random() < 0.7
    return History(
        kind=kind,
        spec={
            "minReadySeconds": rng.choice([0, 0, 5]),
            "revisionHistoryLimit": rng.choice([0, 10]),
            **_strategy(rng, kind),
        },
        applier=rng.choice(["server-side", "client-side", "helm 3", "gitops"]),
        has_probe=has_probe,
        outage_effect=rng.choice(["exits", "unready"]) if has_probe else "exits",
        events=tuple(_events(rng, kind)),
    )


def _strategy(rng: random.Random, kind: str) -> Json:
    if kind == "StatefulSet":
        return {"podManagementPolicy": rng.choice(["OrderedReady", "Parallel"])}
    surge, unavailable = rng.choice([(1, 0), (0, 1)])
    rolling = {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}
    if kind == "DaemonSet":
        return {"updateStrategy": rolling}
    return {"strategy": rng.choice([rolling, {"type": "Recreate"}])}


def _events(rng: random.Random, kind: str) -> list[tuple[float, str, Any]]:
    is_hashed = rng.random() < 0.6  # each release has its own ConfigMap, as with kustomize
    events: list[tuple[float, str, Any]] = []
    if kind != "DaemonSet":
        events.append((0, "scale", rng.randint(1, 3)))
    for number in range(1, rng.choice([1, 1, 2, 3]) + 1):
        fault = rng.choice(FAULTS) if rng.random() < 0.6 else ""
        release = Release(
            number,
            fault,
            migrates=fault in ("", "late image", "late Secret") and rng.random() < 0.3,
            config_map=f"settings-{number}" if is_hashed else "settings",
            container=rng.choice(["main", "main", "renamed"]),
            variables=tuple(rng.sample("ABC", rng.randint(0, 2))),
            cpu=rng.choice(["100m", "200m"]),
        )
        events.append((rng.choice([5, 60, 400]), "release", release))
        choices: list[tuple[str, Any]] = [
            *[("outage", rng.choice([5, 25, 90, 400]))] * 3,
            *[("prune", None)] * 2,
            *[("supply", None), ("apply again", None), ("evict", None), ("annotate", None)],
            *[("kill controller", rng.choice([0, 20])), ("revert", None)],
            ("webhook outage", rng.choice([25, 200])),
            *([("scale", rng.randint(1, 4))] if kind != "DaemonSet" else []),
        ]
        for _ in range(rng.randint(0, 4)):
            events.append((rng.choice([0, 3, 12, 30, 150]), *rng.choice(choices)))
    return events
