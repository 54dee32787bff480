"""The objects and files that the soak test uses."""

import base64
import hashlib
import sys
from collections.abc import Sequence
from pathlib import Path

import orjson

from pybernetes.machinery.resource import Json

GROUP = "soak.example.com"
WEB_PORT = 8080

_SERVER = f"""
import os, signal, socket, sys
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
listener = socket.create_server((os.environ["POD_IP"], {WEB_PORT}))
while True:
    with listener.accept()[0] as connection:
        if connection.recv(1):
            connection.sendall(os.environ["REVISION"].encode())
"""


def write_chart(directory: Path) -> None:
    """Write a Helm chart: a Deployment and Service that serve the revision, and a hook Job."""
    web = {
        "name": "web",
        "image": "python",
        "command": [sys.executable, "-S", "-c", _SERVER],
        "env": [
            {"name": "REVISION", "value": "{{ .Release.Revision }}"},
            {"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
        ],
        "readinessProbe": {"tcpSocket": {"port": WEB_PORT}, "periodSeconds": 1},
    }
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [web]}}
    deployment = {"selector": {"matchLabels": labels}, "revisionHistoryLimit": 2}
    hook = {"name": "hook", "image": "sh", "command": ["true"]}
    job = _object(
        "batch/v1",
        "Job",
        "hook",
        spec={"template": {"spec": {"restartPolicy": "Never", "containers": [hook]}}},
    )
    job["metadata"]["annotations"] = {"helm.sh/hook": "pre-install,pre-upgrade"}
    files = {
        "Chart.yaml": {"apiVersion": "v2", "name": "web", "version": "1.0.0"},
        "templates/job.yaml": job,
        "templates/deployment.yaml": _object(
            "apps/v1", "Deployment", "web", spec={**deployment, "template": template}
        ),
        "templates/service.yaml": _object(
            "v1", "Service", "web", spec={"selector": labels, "ports": [{"port": WEB_PORT}]}
        ),
    }
    (directory / "templates").mkdir(parents=True)
    for name, tree in files.items():
        (directory / name).write_bytes(orjson.dumps(tree, option=orjson.OPT_INDENT_2))


def encryption(keys: Sequence[int]) -> Json:
    """Return an EncryptionConfiguration for Secrets that writes with the first key."""
    entries = [
        {"name": f"key-{key}", "secret": _base64(hashlib.sha256(b"%d" % key).digest())}
        for key in keys
    ]
    return {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [{"aesgcm": {"keys": entries}}]}],
    }


def crd(*versions: int) -> Json:
    """Return a CRD whose last version is the storage version."""
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"text": {"type": "string"}}}}
    spec = {
        "group": GROUP,
        "scope": "Namespaced",
        "names": {"plural": "notes", "kind": "Note"},
        "versions": [
            {
                "name": f"v{version}",
                "served": True,
                "storage": version == versions[-1],
                "schema": schema,
            }
            for version in versions
        ],
    }
    return _object(
        "apiextensions.k8s.io/v1", "CustomResourceDefinition", f"notes.{GROUP}", spec=spec
    )


def note(version: int, name: str, text: str) -> Json:
    """Return a custom resource."""
    return _object(f"{GROUP}/v{version}", "Note", name, text=text)


def secret(name: str, data: bytes) -> Json:
    """Return a Secret."""
    return _object("v1", "Secret", name, data={"data": _base64(data)})


def sleeper() -> Json:
    """Return a pod that runs for the whole test."""
    container = {"name": "main", "image": "sh", "command": ["sleep", "infinity"]}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 1}
    return _object("v1", "Pod", "sleeper", spec=spec)


def _object(api_version: str, kind: str, name: str, **rest: object) -> Json:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **rest}


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
