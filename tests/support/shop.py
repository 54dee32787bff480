"""The manifests of an online shop, for `planted_faults`."""

import re
from typing import Any

from pybernetes.machinery.resource import Json

NAMESPACE = "shop"
ANALYTICS = "analytics"
PORT = 8080
OWN_IMAGE = re.compile(r'"image": "(shop/[^"]+)"')
"""Finds in JSON the images that are never pulled. Each needs Python and a shell."""
CRASH_LOG = ("checkout 3.2.0 starting", "FATAL: environment variable DATABASE_URL is not set")

_SERVER = """\
import os, socket, sys
server = socket.create_server((os.environ["POD_IP"], 8080))
print("listening on port 8080", flush=True)
while True:
    with server.accept()[0] as client:
        try:
            request = client.recv(4096).partition(b" HTTP")[0].decode()
            client.sendall(f"HTTP/1.0 {sys.argv[1]}\\r\\n\\r\\n".encode())
            print(request, sys.argv[1], flush=True)
        except OSError as error:
            print(error, flush=True)
"""
_MEMORY_HOG = (
    "import signal; print('loading the model'); model = b'x' * (128 << 20); signal.pause()"
)


def namespace(name: str) -> Json:
    """Return a Namespace."""
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}


def storefront(version: str) -> list[Json]:
    """Return the healthy application. It logs each request, and so each readiness probe."""
    server = _server() | {"image": f"shop/storefront:{version}"}
    deployment = _workload("storefront", server, replicas=2)
    deployment["metadata"]["annotations"] = {"kubernetes.io/change-cause": f"Release {version}"}
    backend = {"service": {"name": "storefront", "port": {"number": 80}}}
    paths = [{"path": "/", "pathType": "Prefix", "backend": backend}]
    rules = [{"host": "shop.localhost", "http": {"paths": paths}}]
    ingress = _object("networking.k8s.io/v1", "Ingress", "storefront", rules=rules)
    return [deployment, _service("storefront"), ingress]


def faulty(registry: str) -> dict[str, list[Json]]:
    """Return the objects of each fault. `registry` is the address of an empty image registry."""
    crash = f"echo '{CRASH_LOG[0]}'; echo '{CRASH_LOG[1]}' >&2; exit 1"
    memory_hog = {
        "command": ["python3", "-uIS", "-c", _MEMORY_HOG],
        "resources": {"requests": {"cpu": "10m"}, "limits": {"memory": "32Mi"}},
    }
    absent = {"image": f"{registry}/shop/search:2.4.1", "imagePullPolicy": "IfNotPresent"}
    secret = {"secretKeyRef": {"name": "payment-gateway", "key": "api-key"}}
    mounts = {"volumeMounts": [{"name": "templates", "mountPath": "/mnt"}]}
    volumes = [{"name": "templates", "configMap": {"name": "mail-templates"}}]
    legacy = _workload("legacy-cart", {}, replicas=0)
    legacy["metadata"]["finalizers"] = ["example.com/deregister"]
    return {
        "crash-loop": [_workload("checkout", {"command": ["sh", "-c", crash]})],
        "oom-kill": [_workload("recommender", memory_hog)],
        "image-pull": [_workload("search", absent | {"command": None})],
        "failing-probe": [_workload("inventory", _server("503 Service Unavailable"))],
        "unschedulable": [_workload("forecast", {"resources": {"requests": {"cpu": "512"}}})],
        "missing-configmap": [_workload("mailer", mounts, volumes=volumes)],
        "missing-secret": [
            _workload("payments", {"env": [{"name": "API_KEY", "valueFrom": secret}]})
        ],
        "unbound-pvc": [_database()],
        "quota": _over_quota(),
        "webhook-denial": [_workload("coupons", {})],
        "selector": [_workload("catalog", _server()), _service("catalog", app="catalogue")],
        "target-port": [_workload("reviews", _server()), _service("reviews", target=9090)],
        "network-policy": _isolated(),
        "finalizer": [legacy],
        "hpa": _without_requests(),
    }


def webhook(client_config: Json) -> Json:
    """Return a webhook configuration that applies only to the pods of `coupons`."""
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}
    hook = {
        "name": "labels.policy.example.com",
        "clientConfig": client_config,
        "rules": [rule | {"operations": ["CREATE"]}],
        "objectSelector": {"matchLabels": {"app": "coupons"}},
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    }
    return {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "required-labels"},
        "webhooks": [hook],
    }


def _database() -> Json:
    mounts = {"volumeMounts": [{"name": "data", "mountPath": "/mnt"}]}
    database = _workload("orders-db", mounts)
    database["kind"] = "StatefulSet"
    pvc_spec = {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": "fast-ssd",
        "resources": {"requests": {"storage": "1Gi"}},
    }
    database["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": pvc_spec}]
    return database


def _over_quota() -> list[Json]:
    objects = [
        _object("v1", "ResourceQuota", "team-budget", hard={"requests.memory": "1Gi"}),
        _workload("reports", {"resources": {"requests": {"memory": "2Gi"}}}),
    ]
    for each in objects:
        each["metadata"]["namespace"] = ANALYTICS
    return objects


def _isolated() -> list[Json]:
    policy = _object(
        "networking.k8s.io/v1",
        "NetworkPolicy",
        "sessions-ingress",
        podSelector={"matchLabels": {"app": "sessions"}},
        ingress=[{"ports": [{"port": 6379}]}],
    )
    return [_workload("sessions", _server()), _service("sessions"), policy]


def _without_requests() -> list[Json]:
    target = {"type": "Utilization", "averageUtilization": 70}
    hpa = _object(
        "autoscaling/v2",
        "HorizontalPodAutoscaler",
        "thumbnails",
        scaleTargetRef={"apiVersion": "apps/v1", "kind": "Deployment", "name": "thumbnails"},
        maxReplicas=4,
        metrics=[{"type": "Resource", "resource": {"name": "cpu", "target": target}}],
    )
    return [_workload("thumbnails", {"resources": {}}), hpa]


def _server(status: str = "200 OK") -> Json:
    return {
        "command": ["python3", "-IS", "-c", _SERVER, status],
        "env": [{"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
        "ports": [{"name": "http", "containerPort": PORT}],
        "readinessProbe": {
            "httpGet": {"path": "/healthz", "port": "http"},
            "periodSeconds": 2,
            "timeoutSeconds": 10,
        },
    }


def _workload(name: str, container: Json, replicas: int = 1, **pod: Any) -> Json:
    defaults = {
        "name": name,
        "image": f"shop/{name}:1.0.0",
        "imagePullPolicy": "Never",
        "command": ["sleep", "infinity"],
        "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
    }
    spec = {"terminationGracePeriodSeconds": 1, "containers": [defaults | container], **pod}
    return _object(
        "apps/v1",
        "Deployment",
        name,
        replicas=replicas,
        selector={"matchLabels": {"app": name}},
        template={"metadata": {"labels": {"app": name}}, "spec": spec},
    )


def _service(name: str, app: str = "", target: int | str = "http") -> Json:
    ports = [{"name": "http", "port": 80, "targetPort": target}]
    return _object("v1", "Service", name, selector={"app": app or name}, ports=ports)


def _object(api_version: str, kind: str, name: str, **spec: Any) -> Json:
    metadata = {"name": name, "namespace": NAMESPACE, "labels": {"app": name}}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}
