"""The themes of the workload controllers, from ReplicaSets to Jobs."""

from .draws import INT32_MAX, NODES, Draw, Theme, edit, pvc
from .steps import FINALIZER, Json, Step, pod_template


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
    claim = {"metadata": {"name": "data"}, **pvc(draw, "data").body}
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


def _impatient() -> list[Json]:
    """Return tolerations with which a pod is evicted as soon as its node is lost."""
    toleration = {"key": "node.kubernetes.io/unreachable", "operator": "Exists"}
    return [{**toleration, "effect": "NoExecute", "tolerationSeconds": 0}]
