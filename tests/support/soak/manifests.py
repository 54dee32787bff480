"""The objects and files that the soak test uses."""

import base64
import hashlib
from collections.abc import Sequence
from pathlib import Path

import orjson

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from tests.support import python_image

GROUP = "soak.example.com"
WEB_PORT = 8080
JOB_PARALLELISM = 5
KUBELET_CONFIGURATION = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "evictionHard": {"memory.available": "100Mi"},
    "imageGCHighThresholdPercent": 100,
    "imageMinimumGCAge": "30s",
    "imageMaximumGCAge": "60s",
}

_SERVER = f"""
import os, signal, socket, sys
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
listener = socket.create_server((os.environ["POD_IP"], {WEB_PORT}))
while True:
    with listener.accept()[0] as connection:
        if connection.recv(1):
            connection.sendall(os.environ["REVISION"].encode())
"""


@dataclass(frozen=True, slots=True)
class Programs:
    """Builds containers for a runtime."""

    runtime: str
    shell_image: str

    def shell(self, script: str, name: str = "main", **more: object) -> Json:
        """Return a container that runs a shell script."""
        return {"name": name, "image": self.shell_image, "command": ["sh", "-c", script], **more}

    def python(self, program: str, **more: object) -> Json:
        """Return a container that runs a Python program, with its address in POD_IP."""
        return {
            "name": "main",
            "image": python_image.IMAGE,
            "command": ["python3", "-S", "-c", program],
            "env": [{"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
            **more,
        }


def write_chart(directory: Path, programs: Programs) -> None:
    """Write a Helm chart: a Deployment and Service that serve the revision, and a hook Job."""
    web = programs.python(_SERVER, readinessProbe=probe(tcpSocket={"port": WEB_PORT}))
    web["env"].append({"name": "REVISION", "value": "{{ .Release.Revision }}"})
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": pod_spec(web)}
    deployment = {"selector": {"matchLabels": labels}, "revisionHistoryLimit": 2}
    hook = job("hook", programs.shell("true"), pods=1)
    hook["metadata"]["annotations"] = {"helm.sh/hook": "pre-install,pre-upgrade"}
    files = {
        "Chart.yaml": {"apiVersion": "v2", "name": "web", "version": "1.0.0"},
        "templates/job.yaml": hook,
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


def probe(period_s: int = 1, **action: Json) -> Json:
    """Return a probe whose verdict does not depend on the speed of the host."""
    return {**action, "periodSeconds": period_s, "timeoutSeconds": 30, "failureThreshold": 10}


def pod_spec(*containers: Json, **more: object) -> Json:
    """Return the spec of a pod that is not evicted when its node misses heartbeats."""
    return {
        "containers": containers,
        "tolerations": [{"operator": "Exists"}],
        **more,
    }


def pod(name: str, *containers: Json, **more: object) -> Json:
    """Return a pod."""
    return _object("v1", "Pod", name, spec=pod_spec(*containers, **more))


def job(name: str, container: Json, *, pods: int) -> Json:
    """Return a Job that fails with its first failed pod."""
    template = {"spec": pod_spec(container, restartPolicy="Never")}
    spec = {"completions": pods, "parallelism": JOB_PARALLELISM, "backoffLimit": 0}
    return _object("batch/v1", "Job", name, spec={**spec, "template": template})


def _object(api_version: str, kind: str, name: str, **rest: object) -> Json:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **rest}


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
