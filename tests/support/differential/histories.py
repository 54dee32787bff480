"""Generates histories: a theme's objects, then a mix of its own operations and of accidents."""

import random
from collections.abc import Callable
from dataclasses import replace
from typing import Any, TypeVar

from .races import without_races
from .steps import COST, ELSEWHERE, FINALIZER, HOME, RESOURCES, Json, Step, pod_template
from .versions import versions

OPERATIONS = 9
HURRIED = 0.2
"""The share of steps after which the next one follows at once."""
INT32_MAX = 2**31 - 1
NODES = ("$-one", "$-two")
IMAGES = ("app:1", "app:2", "app:33", "app:444", "broken:1", "pending:1")
PROPAGATIONS = ("Background", "Foreground", "Orphan")

T = TypeVar("T")
Operation = Callable[[], Step]
Theme = tuple[list[Step], list[Operation]]
"""The first steps of a history, and the operations that its others are drawn from."""


def generate(seed: int) -> tuple[str, list[Step]]:
    """Return a seed's theme and history."""
    rng = random.Random(seed)
    theme = THEMES[seed % len(THEMES)]
    steps, operations = theme(Draw(rng))
    for _ in range(OPERATIONS):
        steps.append(replace(rng.choice(operations)(), settles=rng.random() > HURRIED))
    steps += [Step("hold", body=False), Step("release")]
    return theme.__name__, without_races(steps)


class Draw:
    """Random choices, and the operations that several themes share."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng

    def one(self, *values: T) -> T:
        return self.rng.choice(values)

    def some(self, **choices: tuple[Any, ...]) -> Json:
        """Return about half of the fields, each with one of its values."""
        return {name: self.one(*values) for name, values in choices.items() if self.one(0, 1)}

    def field(self, **choices: tuple[Any, ...]) -> Json:
        name = self.one(*choices)
        return {name: self.one(*choices[name])}

    def pick(self) -> int:
        return self.rng.randrange(60)

    def delete(self, kind: str, name: str | int) -> Step:
        return Step("delete", kind, name, {"propagationPolicy": self.one(*PROPAGATIONS)})

    def workload(self, kind: str, name: str, spec: Json, app: str = "x", **pod: Any) -> Step:
        template = pod_template(app, **pod)
        spec = {"selector": {"matchLabels": {"app": app}}, "template": template, **spec}
        return Step("create", kind, name, {"spec": spec})

    def pod(self, **spec: Any) -> Step:
        name, image = self.one(("alone", "app:1"), ("alone", "broken:1"), ("web-1", "app:1"))
        template = pod_template(self.one("x", "x", "y"), image, **spec)
        template["metadata"]["annotations"][COST] = str(self.rng.randrange(9000))
        return Step("create", "Pod", name, template)

    def new_image(self, kind: str, name: str) -> Step:
        """The new template may differ from an earlier one only in a quantity's notation."""
        memory = self.one("1Gi", "1Gi", "1073741824")
        image = self.one(*IMAGES[: 2 if memory != "1Gi" else None])
        return edit(kind, name, {"template": pod_template("x", image, memory=memory)})

    def pod_accidents(self) -> list[Operation]:
        def relabel() -> Step:
            labels = self.field(app=("x", "y", None), unready=("yes", None))
            return Step("patch", "Pod", self.pick(), {"metadata": {"labels": labels}})

        return [
            relabel,
            lambda: Step("copy", "Pod", self.pick(), self.some(finalizers=([FINALIZER],))),
            lambda: Step("delete", "Pod", self.pick(), self.some(gracePeriodSeconds=(0, 5))),
            lambda: Step("exit", "Pod", self.pick(), self.one(0, 1)),
            lambda: self.one(Step("finalize", "Pod", self.pick()), Step("release")),
            lambda: Step("hold", body=self.one(True, True, False)),
        ]

    def life_cycle(self, create: Operation, kind: str) -> list[Operation]:
        """Return operations that delete the workload `web` and reuse its name."""
        return [
            create,
            lambda: self.one(*[self.delete(kind, "web")] * 3, Step("finalize", kind, "web")),
        ]

    def nodes(self) -> Theme:
        def node(name: str) -> Step:
            labels = {"pool": "$-pool", "topology.kubernetes.io/zone": name}
            ready = {"conditions": [{"type": "Ready", "status": "True"}]}
            return Step("create", "Node", name, {"metadata": {"labels": labels}, "status": ready})

        def accident() -> Step:
            name = self.one(*NODES)
            lose = Step("lose", "Node", name, True)
            back = Step("lose", "Node", name, False)
            return self.one(lose, lose, back, node(name), Step("delete", "Node", name, {}))

        untaint = [Step("lose", "Node", name, False, settles=False) for name in NODES]
        return [*(replace(node(name), settles=False) for name in NODES), *untaint], [accident]


def edit(kind: str, name: str | int, spec: Json) -> Step:
    return Step("patch", kind, name, {"spec": spec})


def garbage(draw: Draw) -> Theme:
    """Owner references that are copied, dangling, cyclic, or across scopes."""
    objects = [*(("ConfigMap", name) for name in "abcd"), ("StorageClass", "$-e")]

    def owners(mistakes: int = 1) -> Json:
        refs = []
        for kind, name in draw.rng.sample(objects, draw.one(0, 1, 1, 1, 2)):
            ref: Json = {"apiVersion": RESOURCES[kind][0], "kind": kind, "name": name}
            ref |= {"uid": f"uid:{kind}/{name}", "blockOwnerDeletion": draw.one(True, True, False)}
            mistake = draw.field(name=("z",), kind=("Secret", "Unknown"), uid=("uid:z",))
            refs.append(ref | draw.one({}, {}, *[mistake] * mistakes))
        return {"ownerReferences": refs}

    def create(kind: str, name: str, metadata: Json, namespace: str = HOME) -> Step:
        body = {"provisioner": "example.com/none"} if kind == "StorageClass" else {}
        return Step("create", kind, name, {"metadata": metadata, **body}, namespace)

    def set_owners() -> Step:
        kind, name = draw.one(*objects)
        # Kubernetes does not look at a changed reference again if its UID stays the same
        return Step("patch", kind, name, {"metadata": owners(mistakes=0)})

    return [replace(create(k, name, {}), settles=k != "ConfigMap") for k, name in objects], [
        *[set_owners] * 5,
        lambda: create(*draw.one(*objects), metadata=owners()),
        lambda: create("ConfigMap", draw.one("f", "g"), owners()),
        lambda: create("ConfigMap", "copy", owners(), ELSEWHERE),
        *[lambda: draw.delete(*draw.one(*objects))] * 2,
        lambda: Step("finalize", *draw.one(*objects)),
    ]


def namespaces(draw: Draw) -> Theme:
    def content() -> Step:
        kept = {"metadata": draw.some(finalizers=([FINALIZER],))}
        return draw.one(
            Step("create", "ConfigMap", draw.one("a", "b"), kept),
            draw.workload(draw.one("Deployment", "StatefulSet"), "web", {"replicas": 2}),
            draw.pod(),
            _service(draw),
            _claim(draw, "data"),
        )

    return [content(), content(), content()], [
        content,
        *draw.pod_accidents()[-2:],
        *[lambda: draw.delete("Namespace", HOME)] * 2,
        lambda: Step("create", "Namespace", HOME, {}),
        lambda: Step("finalize", "Namespace", HOME),
    ]


def replicasets(draw: Draw) -> Theme:
    """Two ReplicaSets and bare pods, whose selectors may overlap."""

    def create(name: str = "web") -> Step:
        spec = {"replicas": draw.one(0, 1, 2, 3), **draw.some(minReadySeconds=(0, INT32_MAX))}
        return draw.workload("ReplicaSet", name, spec, "x" if name == "web" else draw.one("x", "y"))

    return [create()], [
        *[lambda: edit("ReplicaSet", draw.pick(), {"replicas": draw.one(0, 1, 2, 4)})] * 3,
        lambda: draw.new_image("ReplicaSet", "web"),
        lambda: create("other"),
        draw.pod,
        *draw.life_cycle(create, "ReplicaSet"),
        *draw.pod_accidents(),
    ]


def rolling(surge: int | str, unavailable: int | str) -> Json:
    limits = {"maxSurge": surge, "maxUnavailable": unavailable}
    return {"type": "RollingUpdate", "rollingUpdate": limits}


def deployments(draw: Draw) -> Theme:
    recreate = {"type": "Recreate", "rollingUpdate": None}
    limits = ((0, 1), (1, 0), ("100%", 0), (0, "1%"), (2, "100%"), ("50%", "50%"), (1000, 1000))
    fields = {
        "replicas": (0, 1, 2, 3, 5),
        "strategy": (recreate, recreate, *(rolling(*each) for each in limits)),
        "revisionHistoryLimit": (0, 1, INT32_MAX),
        "progressDeadlineSeconds": (900, INT32_MAX),
    }

    def create() -> Step:
        return draw.workload("Deployment", "web", {"replicas": 3, **draw.some(**fields)})

    return [create()], [
        *[lambda: draw.new_image("Deployment", "web")] * 6,
        *[lambda: edit("Deployment", "web", draw.field(**fields))] * 2,
        *[lambda: edit("Deployment", "web", {"replicas": draw.one(*fields["replicas"])})] * 2,
        *[lambda: edit("Deployment", "web", {"paused": draw.one(True, False)})] * 2,
        lambda: draw.delete("ReplicaSet", draw.pick()),
        lambda: Step("copy", "ReplicaSet", draw.pick(), draw.some(finalizers=([FINALIZER],))),
        lambda: edit("ReplicaSet", draw.pick(), {"replicas": draw.one(0, 2)}),
        *draw.life_cycle(create, "Deployment"),
        *draw.pod_accidents(),
    ]


def statefulsets(draw: Draw) -> Theme:
    def partition(number: int) -> Json:
        return {"type": "RollingUpdate", "rollingUpdate": {"partition": number}}

    fields = {
        "replicas": (0, 1, 2, 3),
        "updateStrategy": ({"type": "OnDelete", "rollingUpdate": None}, *map(partition, (0, 1, 9))),
        "ordinals": ({"start": 0}, {"start": 1}, {"start": 5}),
        # never back to `whenDeleted: Retain`, which ours applies earlier; see docs/differences.md
        "persistentVolumeClaimRetentionPolicy": tuple(
            {"whenScaled": each} | deleted
            for each in ("Retain", "Delete")
            for deleted in ({}, {"whenDeleted": "Delete"})
        ),
    }
    claim = {"metadata": {"name": "data"}, **_claim(draw, "data").body}
    fixed = draw.some(
        podManagementPolicy=("Parallel",),
        revisionHistoryLimit=(-1, 0, 1),
        volumeClaimTemplates=([claim],),
    )
    setup, node_accidents = draw.nodes()

    def create() -> Step:
        spec = {"replicas": 2, "serviceName": "web", **fixed, **draw.some(**fields)}
        return draw.workload("StatefulSet", "web", spec, node=NODES[0], tolerations=_impatient())

    return [*setup, create()], [
        *[lambda: draw.new_image("StatefulSet", "web")] * 5,
        *[lambda: edit("StatefulSet", "web", draw.field(**fields))] * 5,
        lambda: draw.delete(draw.one("ControllerRevision", "PersistentVolumeClaim"), draw.pick()),
        *draw.life_cycle(create, "StatefulSet"),
        *draw.pod_accidents(),
        *node_accidents,
    ]


def daemonsets(draw: Draw) -> Theme:
    strategies = ({"type": "OnDelete"}, rolling(0, "100%"), rolling(2, 0), rolling("100%", 0))
    fields = {"updateStrategy": strategies, "revisionHistoryLimit": (0, 1)}
    setup, node_accidents = draw.nodes()

    def create() -> Step:
        # with a limit of one node, chance decides which is first
        spec = {"updateStrategy": rolling(0, 2), **draw.some(**fields)}
        return draw.workload("DaemonSet", "web", spec, nodeSelector={"pool": "$-pool"})

    def change_node() -> Step:
        known = f"node.kubernetes.io/{draw.one('unschedulable', 'disk-pressure', 'not-ready')}"
        effect = draw.one("NoSchedule", "NoExecute", "PreferNoSchedule")
        taints = [{"key": draw.one("busy", known), "effect": effect}]
        change = draw.field(
            spec=(*[{"taints": taints}] * 2, {"taints": []}, {"unschedulable": True}),
            metadata=({"labels": {"pool": None}}, {"labels": {"pool": "$-pool"}}),
        )
        return Step("patch", "Node", draw.one(*NODES), change)

    return [*setup, create()], [
        *[lambda: draw.new_image("DaemonSet", "web")] * 5,
        *[change_node] * 3,
        lambda: edit("DaemonSet", "web", draw.field(**fields)),
        lambda: draw.delete("ControllerRevision", draw.pick()),
        *draw.life_cycle(create, "DaemonSet"),
        *draw.pod_accidents(),
        *node_accidents,
    ]


def jobs(draw: Draw) -> Theme:
    def on_exit(action: str) -> Json:
        return {"rules": [{"action": action, "onExitCodes": {"operator": "In", "values": [1]}}]}

    def create() -> Step:
        spec: Json = {"parallelism": 2} | draw.some(
            completions=(0, 1, 3, INT32_MAX),
            backoffLimit=(0, 1, INT32_MAX),
            suspend=(False, True),
            podReplacementPolicy=("Failed",),
            podFailurePolicy=tuple(map(on_exit, ("FailJob", "Count"))),
            activeDeadlineSeconds=(INT32_MAX,),
            ttlSecondsAfterFinished=(0, INT32_MAX),
        )
        if draw.one(0, 1):
            rules = ([{"succeededIndexes": "1"}], [{"succeededCount": 2}])
            spec |= {"completionMode": "Indexed", "completions": 3} | draw.some(
                successPolicy=tuple({"rules": each} for each in rules), backoffLimitPerIndex=(0, 1)
            )
        template = pod_template("x", restartPolicy="Never")
        return Step("create", "Job", "web", {"spec": {**spec, "template": template}})

    def resize() -> Step:
        size = draw.one(0, 1, 2, 3)
        return edit("Job", "web", {"parallelism": size, **draw.some(completions=(size,))})

    return [create()], [
        *[lambda: Step("exit", "Pod", draw.pick(), 0)] * 4,
        *[lambda: edit("Job", "web", {"suspend": draw.one(True, False)})] * 3,
        *[resize] * 2,
        *draw.life_cycle(create, "Job"),
        *draw.pod_accidents(),
    ]


def budgets(draw: Draw) -> Theme:
    kind = draw.one("Deployment", "StatefulSet", "ReplicaSet")

    def limits() -> Json:
        limit = draw.field(minAvailable=(0, 1, 2, "50%", "100%"), maxUnavailable=(0, 1, "34%", 99))
        policy = draw.some(unhealthyPodEvictionPolicy=("AlwaysAllow", "IfHealthyBudget"))
        return {"minAvailable": None, "maxUnavailable": None} | limit | policy

    def budget(name: str = "budget") -> Step:
        selector = draw.one(*[{"matchLabels": {"app": "x"}}] * 3, {}, None)
        return Step(
            "create", "PodDisruptionBudget", name, {"spec": {"selector": selector, **limits()}}
        )

    def create() -> Step:
        return draw.workload(kind, "web", {"replicas": 3})

    return [create(), budget()], [
        *[lambda: Step("evict", "Pod", draw.pick())] * 5,
        *[lambda: edit("PodDisruptionBudget", "budget", limits())] * 2,
        *[lambda: edit(kind, "web", {"replicas": draw.one(0, 1, 4)})] * 2,
        lambda: draw.new_image(kind, "web"),
        lambda: budget("overlapping"),
        draw.pod,
        *draw.life_cycle(create, kind),
        *draw.pod_accidents(),
    ]


def quotas(draw: Draw) -> Theme:
    """One workload only: chance would decide which of two gets the last pod."""
    kind = draw.one("Deployment", "ReplicaSet", "StatefulSet")
    limits = {
        "pods": ("0", "2", "9"),
        "requests.cpu": ("250m", "1"),
        "count/pods": ("3",),
        "count/configmaps": ("1",),
        "count/replicasets.apps": ("1",),
        "services": ("1",),
        "requests.storage": ("3Gi", "1Ti"),
        "persistentvolumeclaims": ("1",),
    }

    def quota(name: str = "quota") -> Step:
        spec: Json = {"hard": {"pods": "3", **draw.some(**limits)}}
        if name != "quota":
            spec = {"hard": {"pods": "2"}, "scopes": [draw.one("Terminating", "NotBestEffort")]}
        return Step("create", "ResourceQuota", name, {"spec": spec})

    def other() -> Step:
        config = Step("create", "ConfigMap", draw.one("a", "b"), {})
        return draw.one(config, _service(draw), _claim(draw, draw.one("a", "b")))

    return [quota(), draw.workload(kind, "web", {"replicas": 2})], [
        *[lambda: edit("ResourceQuota", "quota", {"hard": draw.field(**limits)})] * 3,
        *[lambda: edit(kind, "web", {"replicas": draw.one(0, 1, 4)})] * 3,
        *[other] * 3,
        lambda: draw.new_image(kind, "web"),
        lambda: draw.delete(draw.one("ConfigMap", "Service", "PersistentVolumeClaim"), draw.pick()),
        lambda: draw.one(quota(), quota("scoped"), draw.delete("ResourceQuota", "quota")),
        *draw.pod_accidents(),
    ]


def endpoints(draw: Draw) -> Theme:
    setup, node_accidents = draw.nodes()
    kind = draw.one("Deployment", "StatefulSet")
    spec = {"replicas": 2} | ({"serviceName": "web"} if kind == "StatefulSet" else {})

    def relabel() -> Step:
        return Step(
            "patch", "Service", "web", {"metadata": {"labels": {"tier": draw.one("a", None)}}}
        )

    return [*setup, draw.workload(kind, "web", spec, node=NODES[0]), _service(draw)], [
        *[lambda: edit("Service", "web", draw.field(**_SERVICE_FIELDS))] * 5,
        lambda: edit(kind, "web", {"replicas": draw.one(0, 1, 3)}),
        lambda: draw.new_image(kind, "web"),
        lambda: draw.pod(node=NODES[1], hostname="host", subdomain="web"),
        lambda: draw.delete(draw.one("EndpointSlice", "Endpoints"), draw.pick()),
        relabel,
        *draw.life_cycle(lambda: _service(draw), "Service"),
        *draw.pod_accidents(),
        *node_accidents,
    ]


def volumes(draw: Draw) -> Theme:
    """PVs have different sizes: chance would decide between equal ones."""
    sizes = {"$-small": "1Gi", "$-medium": "2Gi", "$-large": "4Gi"}
    claims = ("first", "second")

    def volume() -> Step:
        name = draw.one(*sizes)
        spec = {
            **{"capacity": {"storage": sizes[name]}, "storageClassName": "$-class"},
            "accessModes": ["ReadWriteOnce", *draw.one([], [], ["ReadOnlyMany"])],
            "csi": {"driver": "example.com", "volumeHandle": name},
            **draw.some(persistentVolumeReclaimPolicy=("Delete",)),
            **draw.one({}, {}, {}, {"volumeMode": "Block"}, {"claimRef": reference()}),
        }
        return Step("create", "PersistentVolume", name, {"spec": spec})

    def reference() -> Json:
        return {"namespace": HOME, "name": draw.one(*claims), "uid": draw.one(None, None, "uid:z")}

    def claim() -> Step:
        named = {"volumeName": draw.one(*sizes)}
        return _claim(
            draw, draw.one(*claims), **draw.one({}, {}, {}, named, {"volumeMode": "Block"})
        )

    def consumer() -> Step:
        source = {"claimName": draw.one(*claims)}
        return draw.pod(volumes=[{"name": "data", "persistentVolumeClaim": source}])

    mode = draw.one("Immediate", "Immediate", "Immediate", "WaitForFirstConsumer")
    storage_class = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": mode}
    return [Step("create", "StorageClass", "$-class", storage_class), volume(), claim()], [
        *[volume, claim] * 3,
        *[lambda: draw.delete("PersistentVolumeClaim", draw.pick())] * 2,
        lambda: draw.delete("PersistentVolume", draw.pick()),
        lambda: edit("PersistentVolume", draw.pick(), {"claimRef": draw.one(None, reference())}),
        consumer,
        lambda: draw.one(*draw.pod_accidents()[2:])(),
    ]


_SERVICE_FIELDS: dict[str, tuple[Any, ...]] = {
    "selector": ({"app": "x"}, {"app": "y"}, None),
    "publishNotReadyAddresses": (True, False),
    "trafficDistribution": ("PreferClose", None),
    "ports": tuple(
        [{"name": f"port{n}", "port": 80 + n, "targetPort": each} for n, each in enumerate(targets)]
        for targets in ((8080,), ("http",), ("missing",), ("http", "missing", 9))
    ),
}


def _service(draw: Draw) -> Step:
    spec = {"ports": draw.one(*_SERVICE_FIELDS["ports"]), "selector": {"app": "x"}}
    return Step("create", "Service", "web", {"spec": spec | draw.some(clusterIP=("None",))})


def _claim(draw: Draw, name: str, **more: Any) -> Step:
    spec = {
        "accessModes": [draw.one("ReadWriteOnce", "ReadWriteOnce", "ReadOnlyMany")],
        "resources": {"requests": {"storage": draw.one("1Gi", "1Gi", "2Gi", "3Gi")}},
        "storageClassName": "$-class",
    }
    return Step("create", "PersistentVolumeClaim", name, {"spec": spec | more})


def _impatient() -> list[Json]:
    """Return tolerations with which a pod is evicted as soon as its node is lost."""
    toleration = {"key": "node.kubernetes.io/unreachable", "operator": "Exists"}
    return [{**toleration, "effect": "NoExecute", "tolerationSeconds": 0}]


THEMES = (
    garbage,
    namespaces,
    replicasets,
    deployments,
    statefulsets,
    daemonsets,
    jobs,
    budgets,
    quotas,
    endpoints,
    volumes,
    versions,
)
