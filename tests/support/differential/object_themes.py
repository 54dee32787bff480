"""The themes of garbage collection, namespaces, PDBs, quotas, endpoints and volumes."""

from dataclasses import replace

from .draws import NODES, SERVICE_FIELDS, Draw, Theme, edit, pvc, service
from .steps import ELSEWHERE, FINALIZER, HOME, RESOURCES, Json, Step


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
            service(draw),
            pvc(draw, "data"),
        )

    return [content(), content(), content()], [
        content,
        *draw.pod_accidents()[-2:],
        *[lambda: draw.delete("Namespace", HOME)] * 2,
        lambda: Step("create", "Namespace", HOME, {}),
        lambda: Step("finalize", "Namespace", HOME),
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
        return draw.one(config, service(draw), pvc(draw, draw.one("a", "b")))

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

    return [*setup, draw.workload(kind, "web", spec, node=NODES[0]), service(draw)], [
        *[lambda: edit("Service", "web", draw.field(**SERVICE_FIELDS))] * 5,
        lambda: edit(kind, "web", {"replicas": draw.one(0, 1, 3)}),
        lambda: draw.new_image(kind, "web"),
        lambda: draw.pod(node=NODES[1], hostname="host", subdomain="web"),
        lambda: draw.delete(draw.one("EndpointSlice", "Endpoints"), draw.pick()),
        relabel,
        *draw.life_cycle(lambda: service(draw), "Service"),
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
        return pvc(draw, draw.one(*claims), **draw.one({}, {}, {}, named, {"volumeMode": "Block"}))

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
