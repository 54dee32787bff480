"""Generates node groups and workloads from a seed."""

import random

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

HOSTNAME = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


@dataclass(frozen=True, slots=True)
class History:
    """A peak fills the cluster and the applications start; then the peak ends."""

    groups: list[Json]
    """The `nodes` of a configuration file of simulated nodes."""
    peak: Json
    applications: list[Json]
    """ReplicaSets, StatefulSets, DaemonSets and PDBs."""
    restarts_s: list[float]
    """How long each autoscaler but the last lives."""


def generate(rng: random.Random) -> History:
    zones = ["a", "b", "c"][: rng.randint(1, 3)]
    group = {"capacity": {"cpu": 1}, "zones": zones}
    groups = [{**group, "name": "main", "min": rng.randint(0, 1), "max": rng.randint(3, 6)}]
    if rng.random() < 0.25:
        groups.append({**group, "name": "special", "max": 2, "taints": ["special:NoSchedule"]})
    names = ["web", "db", "cache"][: rng.randint(1, 3)]
    applications = []
    for name in names:
        kind = rng.choice(["ReplicaSet"] * 3 + ["StatefulSet"])
        cpu = rng.choice([5, 10, 20, 30, 45])
        spec = _placement(rng, name, names)
        applications.append(workload(rng, kind, name, rng.randint(1, 4), 10 * cpu, spec))
        if rng.random() < 0.4:
            budget = rng.choice([{"maxUnavailable": 1}, {"minAvailable": 1}, {"minAvailable": 2}])
            applications.append(_object("PodDisruptionBudget", name, budget))
    if rng.random() < 0.25:
        spec = {"tolerations": rng.choice([[], [{"operator": "Exists"}]])}
        applications.append(workload(rng, "DaemonSet", "agent", 0, 50, spec))
    peak = workload(rng, "ReplicaSet", "peak", rng.randint(2, 4), rng.choice([550, 700]), {})
    restarts_s = [rng.uniform(5, 25) for _ in range(rng.choice([0, 0, 1, 3]))]
    return History(groups, peak, applications, restarts_s)


def _placement(rng: random.Random, name: str, names: list[str]) -> Json:
    def term(key: str, app: str) -> Json:
        return {"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}}

    spreads = [
        {
            **term(key, name),
            "maxSkew": rng.choice([1, 1, 2]),
            "whenUnsatisfiable": "DoNotSchedule",
            **rng.choice([{}, {}, {}, {"nodeTaintsPolicy": "Honor"}, {"minDomains": 2}]),
        }
        for key, chance in ((HOSTNAME, 0.4), (ZONE, 0.25))
        if rng.random() < chance
    ]
    affinity: Json = {
        kind: {REQUIRED: [term(rng.choice([HOSTNAME, ZONE]), rng.choice(names))]}
        for kind in ("podAffinity", "podAntiAffinity")
        if rng.random() < 0.2
    }
    if rng.random() < 0.15:
        zone = {"key": ZONE, "operator": "In", "values": [rng.choice("ab")]}
        affinity["nodeAffinity"] = {REQUIRED: {"nodeSelectorTerms": [{"matchExpressions": [zone]}]}}
    keys = rng.choices([[], ["special"], [""]], [12, 5, 1])[0]
    tolerations = [{"key": key, "operator": "Exists"} for key in keys]
    return {"topologySpreadConstraints": spreads, "affinity": affinity, "tolerations": tolerations}


def workload(
    rng: random.Random, kind: str, name: str, replicas: int, millicores: int, spec: Json
) -> Json:
    container = {
        "name": "main",
        "image": "any",
        "resources": {"requests": {"cpu": f"{millicores}m"}},
    }
    timing = {"ready": rng.choice(["0s", "0s", "4s"]), "stops": rng.choice(["0s", "3s", "12s"])}
    metadata = {
        "labels": {"app": name},
        "annotations": {f"simulated.pybernetes.io/{key}": value for key, value in timing.items()},
    }
    spec = {**spec, "containers": [container], "restartPolicy": "Always"}
    fields: Json = {"template": {"metadata": metadata, "spec": spec}}
    if kind != "DaemonSet":
        fields["replicas"] = replicas
    if kind != "ReplicaSet":
        fields["updateStrategy"] = {"type": "OnDelete"}
    if kind == "StatefulSet":
        fields["podManagementPolicy"] = rng.choice(["OrderedReady", "Parallel"])
    return _object(kind, name, fields)


def _object(kind: str, name: str, spec: Json) -> Json:
    selector = {"matchLabels": {"app": name}}
    return {"kind": kind, "metadata": {"name": name}, "spec": {"selector": selector, **spec}}
