"""Plants the faults that `pybernetes why` and the console must find, on a local cluster.

    with running(LocalCluster(directory)) as cluster:
        deploy_storefront(cluster)
        with planted(cluster, "crash-loop", "quota"):  # without names: all of FAULTS
            ...

It needs root, kubectl and the process runtime. `oom-kill` needs writable cgroups. The image
registry and the webhook are threads of this process, on loopback.
"""

import base64
import json
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from pybernetes.machinery.resource import Json
from tests.support.waiting import until

from . import shop
from .image_registry import ImageRegistry
from .local_cluster import LocalCluster
from .python_image import python_archive
from .webhook_server import WebhookServer

POLL_S = 0.5
_READY = '"ready": true'


class Fault(NamedTuple):
    """The object that a user would pass to `why`, and the fault's first symptom in the API."""

    kind: str
    name: str
    symptom: str = ""
    """Appears in the JSON of the namespace's objects or events, beside `name`."""
    namespace: str = shop.NAMESPACE


FAULTS: Final = {
    "crash-loop": Fault("Deployment", "checkout", "CrashLoopBackOff"),
    "oom-kill": Fault("Deployment", "recommender", "OOMKilled"),
    "image-pull": Fault("Deployment", "search", "ImagePull"),
    "failing-probe": Fault("Deployment", "inventory", "statuscode: 503"),
    "unschedulable": Fault("Deployment", "forecast", "Unschedulable"),
    "missing-configmap": Fault("Deployment", "mailer", "FailedMount"),
    "missing-secret": Fault("Deployment", "payments", "CreateContainerConfigError"),
    "unbound-pvc": Fault("StatefulSet", "orders-db", "Unschedulable"),
    "quota": Fault("Deployment", "reports", "exceeded quota", shop.ANALYTICS),
    "webhook-denial": Fault("Deployment", "coupons", "denied the request"),
    "selector": Fault("Service", "catalog"),
    "target-port": Fault("Service", "reviews", _READY),
    "network-policy": Fault("Service", "sessions", _READY),
    "finalizer": Fault("Deployment", "legacy-cart", "deletionTimestamp"),
    "hpa": Fault("HorizontalPodAutoscaler", "thumbnails", "FailedGetResourceMetric"),
}
_SHOWN_IN = "pods,replicasets,deployments,horizontalpodautoscalers,events"


def deploy_storefront(cluster: LocalCluster) -> None:
    """Deploy the healthy application: Ingress, Service and Deployment, with two revisions."""
    for version in ("1.4.0", "1.5.0"):
        _apply(cluster, [shop.namespace(shop.NAMESPACE), *shop.storefront(version)])
        cluster.kubectl("-n", shop.NAMESPACE, "rollout", "status", "deployment/storefront")


@contextmanager
def planted(cluster: LocalCluster, *names: str) -> Iterator[None]:
    """Inject some or all of FAULTS, and wait until each is visible in the API.

    The objects remain after the context exits, but the registry and the webhook stop.
    """
    faults = {name: FAULTS[name] for name in names or FAULTS}
    with ExitStack() as stack:
        registry = stack.enter_context(ImageRegistry())
        namespaces = sorted({each.namespace for each in faults.values()})
        _apply(cluster, [shop.namespace(each) for each in namespaces])
        if "webhook-denial" in faults:
            _start_webhook(cluster, stack)
        objects = shop.faulty(registry.host)
        _apply(cluster, [each for name in faults for each in objects[name]])
        if fault := faults.get("finalizer"):
            cluster.kubectl("-n", fault.namespace, "delete", fault.kind, fault.name, "--wait=false")
        until(lambda: _invisible(cluster, faults), [], what="all faults to show")
        yield


def _apply(cluster: LocalCluster, objects: Sequence[Json]) -> None:
    manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    if images := set(shop.OWN_IMAGE.findall(manifest)):
        cluster.load(python_archive(*images))
    cluster.kubectl("apply", "--validate=false", "-f", "-", stdin=manifest)


def _start_webhook(cluster: LocalCluster, stack: ExitStack) -> None:
    directory = Path(stack.enter_context(TemporaryDirectory(prefix="pybernetes-webhook-")))
    server = stack.enter_context(WebhookServer(directory, _deny))
    ca = base64.b64encode(server.files.ca.read_bytes()).decode()
    _apply(cluster, [shop.webhook({"url": f"{server.url}/validate", "caBundle": ca})])
    probe = ["kubectl", "-n", shop.NAMESPACE, "run", "coupons", "--image=none", "--dry-run=server"]

    def inactive() -> list[str]:
        command = [*probe, "--labels=app=coupons"]
        subprocess.run(command, env=cluster.environment, capture_output=True, check=False)
        return [] if server.requests else [server.url]

    until(inactive, [], what="a call of the webhook")


def _deny(_path: str, review: Json) -> Json:
    status = {"code": 403, "message": 'every pod needs the label "cost-center"'}
    response = {"uid": review["request"]["uid"], "allowed": False, "status": status}
    return {"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}


def _invisible(cluster: LocalCluster, faults: dict[str, Fault]) -> list[str]:
    items = cluster.kubectl_json("get", _SHOWN_IN, "--all-namespaces")["items"]
    texts = [(each["metadata"]["name"], json.dumps(each)) for each in items]
    return [
        name
        for name, fault in faults.items()
        if fault.symptom
        and not any(
            object_name.startswith(fault.name) and fault.symptom in text
            for object_name, text in texts
        )
    ]
