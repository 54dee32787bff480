"""Random clusters and pods from a seed, small enough that scheduling rules often interact."""

from random import Random
from typing import Any

from pybernetes.machinery.resource import Json

from .builders import node_tree

ZONE = "topology.kubernetes.io/zone"
HOST = "kubernetes.io/hostname"
DISK = "disk"
NAMESPACES = {"default": {"team": "a"}, "other": {"team": "b"}}
APPS = ("web", "db", "cache")
TIERS = ("front", "back")
IMAGES = {"small": 30, "middle": 400, "large": 900}
"""Image names and their sizes in megabytes."""
_TAINTS = ("gpu=yes:NoSchedule", "old=yes:PreferNoSchedule", "hot=yes:PreferNoSchedule")


def nodes(rng: Random, count: int) -> list[Json]:
    """Return nodes with random labels, taints, resources and images."""
    return [_node(rng, f"node-{number}") for number in range(count)]


def _node(rng: Random, name: str) -> Json:
    labels = {HOST: name}
    if rng.random() < 0.9:
        labels[ZONE] = rng.choice("abc")
    if rng.random() < 0.7:
        labels[DISK] = rng.choice(("ssd", "hdd"))
    if rng.random() < 0.5:
        labels["size"] = str(rng.randrange(1, 9))
    taints = [taint for taint in _TAINTS if rng.random() < 0.15]
    allocatable = {
        "cpu": rng.choice(("2", "4", "7500m")),
        "memory": rng.choice(("4Gi", "8Gi", "16001Mi")),
    }
    if rng.random() < 0.3:
        allocatable["example.com/device"] = "2"
    tree = node_tree(
        name, labels=labels, taints=taints, unschedulable=rng.random() < 0.05, **allocatable
    )
    tree["status"]["images"] = [
        {"names": [f"docker.io/library/{image}:latest"], "sizeBytes": size * 1_000_000}
        for image, size in IMAGES.items()
        if rng.random() < 0.4
    ]
    return tree


def services(rng: Random) -> list[Json]:
    """Return random Services, which give their pods default topology spread constraints."""
    return [
        {
            "metadata": {"name": f"{app}-{namespace}", "namespace": namespace},
            "spec": {"selector": {"app": app}, "ports": [{"port": 80}]},
        }
        for namespace in NAMESPACES
        for app in APPS
        if rng.random() < 0.4
    ]


def simple_pod(rng: Random, name: str, priority_class: str) -> Json:
    """Return a pod with resource requests, a priority class and occasional anti-affinity."""
    requests = {
        "cpu": f"{rng.randrange(2, 20) * 100}m",
        "memory": f"{rng.randrange(2, 20) * 100}Mi",
    }
    spec: Json = {
        "containers": [{"name": "main", "image": "small", "resources": {"requests": requests}}],
        "priorityClassName": priority_class,
        "terminationGracePeriodSeconds": 0,
    }
    if rng.random() < 0.2:
        term = {"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "db"}}}
        required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
        spec["affinity"] = {"podAntiAffinity": required}
    labels = {"app": rng.choice(APPS), "tier": rng.choice(TIERS)}
    return {"metadata": {"name": name, "namespace": "default", "labels": labels}, "spec": spec}


def pod(rng: Random, name: str) -> Json:
    """Return a pod with a random mix of scheduling constraints."""
    requests = {"cpu": f"{rng.randrange(0, 9) * 100}m", "memory": f"{rng.randrange(0, 9) * 100}Mi"}
    if rng.random() < 0.05:
        requests["example.com/device"] = limit = "1"
    container: Json = {"name": "main", "image": rng.choice((*IMAGES, "unknown"))}
    container["resources"] = {"requests": {k: v for k, v in requests.items() if v[0] != "0"}}
    if "example.com/device" in requests:
        container["resources"]["limits"] = {"example.com/device": limit}
    if rng.random() < 0.1:
        container["ports"] = [{"containerPort": 80, "hostPort": rng.choice((8080, 8081))}]
    spec: Json = {"containers": [container]}
    if rng.random() < 0.1:
        spec["containers"].append({"name": "idle", "image": "small"})
        spec["resources"] = {"requests": {"cpu": "1100m"}}
    if rng.random() < 0.1:
        disk = {"targetPortal": "192.0.2.1", "iqn": "iqn.2020-01.com.example:disk", "lun": 0}
        spec["volumes"] = [{"name": "disk", "iscsi": disk | {"readOnly": rng.random() < 0.5}}]
    if rng.random() < 0.1:
        spec["nodeSelector"] = {DISK: rng.choice(("ssd", "hdd"))}
    if rng.random() < 0.3:
        spec["tolerations"] = [_toleration(rng) for _ in range(rng.randrange(1, 3))]
    if affinity := _affinity(rng):
        spec["affinity"] = affinity
    if rng.random() < 0.3:
        spec["topologySpreadConstraints"] = _constraints(rng)
    labels = {"app": rng.choice(APPS), "tier": rng.choice(TIERS)}
    namespace = rng.choice([*NAMESPACES])
    return {"metadata": {"name": name, "namespace": namespace, "labels": labels}, "spec": spec}


def _toleration(rng: Random) -> Json:
    key = rng.choice(("gpu", "old", "hot"))
    toleration: Json = {"key": key, "operator": "Exists"}
    if rng.random() < 0.5:
        toleration = {"key": key, "operator": "Equal", "value": rng.choice(("yes", "no"))}
    if rng.random() < 0.5:
        toleration["effect"] = rng.choice(("NoSchedule", "PreferNoSchedule"))
    return toleration


def _affinity(rng: Random) -> Json:
    affinity: Json = {}
    if rng.random() < 0.2:
        affinity["nodeAffinity"] = _required_or_preferred(rng, _node_affinity)
    if rng.random() < 0.2:
        affinity["podAffinity"] = _required_or_preferred(rng, _pod_affinity)
    if rng.random() < 0.2:
        affinity["podAntiAffinity"] = _required_or_preferred(rng, _pod_affinity)
    return affinity


def _required_or_preferred(rng: Random, make: Any) -> Json:
    required, preferred = make(rng)
    if rng.random() < 0.4:
        return {"requiredDuringSchedulingIgnoredDuringExecution": required}
    return {"preferredDuringSchedulingIgnoredDuringExecution": preferred}


def _node_affinity(rng: Random) -> tuple[Json, list[Json]]:
    expression = rng.choice(
        (
            {"key": DISK, "operator": "In", "values": ["ssd"]},
            {"key": DISK, "operator": "NotIn", "values": ["ssd"]},
            {"key": ZONE, "operator": "Exists"},
            {"key": DISK, "operator": "DoesNotExist"},
            {"key": "size", "operator": "Gt", "values": ["3"]},
            {"key": "size", "operator": "Lt", "values": ["6"]},
        )
    )
    term = {"matchExpressions": [expression]}
    preferred = [{"weight": rng.randrange(1, 101), "preference": each} for each in (term, {})]
    if rng.random() < 0.3:
        names = [f"node-{rng.randrange(12)}" for _ in range(rng.choice((1, 1, 2)))]
        term["matchFields"] = [
            {"key": "metadata.name", "operator": "In", "values": [name]} for name in names
        ]
    return {"nodeSelectorTerms": [term]}, preferred[: rng.randrange(1, 3)]


def _pod_affinity(rng: Random) -> tuple[list[Json], list[Json]]:
    term: Json = {"topologyKey": rng.choice((ZONE, HOST, DISK)), "labelSelector": _selector(rng)}
    match rng.randrange(6):
        case 0:
            term["namespaces"] = ["other"]
        case 1:
            term["namespaceSelector"] = {}
        case 2:
            term["namespaceSelector"] = {"matchLabels": {"team": "b"}}
        case 3:
            term["matchLabelKeys"] = ["tier"]
    return [term], [{"weight": rng.randrange(1, 101), "podAffinityTerm": term}]


def _selector(rng: Random) -> Json:
    if rng.random() < 0.7:
        return {"matchLabels": {"app": rng.choice(APPS)}}
    return {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": [rng.choice(APPS)]}]}


def _constraints(rng: Random) -> list[Json]:
    constraints = []
    for key in rng.sample((ZONE, HOST, DISK), rng.randrange(1, 3)):
        constraint: Json = {
            "maxSkew": rng.randrange(1, 4),
            "topologyKey": key,
            "whenUnsatisfiable": rng.choice(("DoNotSchedule", "ScheduleAnyway")),
            "labelSelector": _selector(rng),
        }
        if constraint["whenUnsatisfiable"] == "DoNotSchedule" and rng.random() < 0.3:
            constraint["minDomains"] = rng.randrange(1, 5)
        if rng.random() < 0.3:
            constraint["nodeAffinityPolicy"] = rng.choice(("Ignore", "Honor"))
        if rng.random() < 0.3:
            constraint["nodeTaintsPolicy"] = rng.choice(("Ignore", "Honor"))
        if rng.random() < 0.2:
            constraint["matchLabelKeys"] = ["tier"]
        constraints.append(constraint)
    return constraints
