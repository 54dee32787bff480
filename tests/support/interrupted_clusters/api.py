"""Creates pods through a kubeconfig. kubectl would double the CPU time of a case."""

import json
import ssl
from base64 import b64decode
from http import HTTPStatus
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import yaml

from pybernetes.linux.memory_files import path_to
from tests.support.waiting import until

IMAGE = "example.test/busybox:1"
REQUEST_TIMEOUT_S = 30
NAMESPACE = "/api/v1/namespaces/default"


def pod(name: str) -> dict[str, Any]:
    """Return a pod that has a volume in memory, and a child in another session."""
    script = "trap exit TERM; busybox setsid sleep 900 & wait"
    container = {
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", script],
        "volumeMounts": [{"name": "scratch", "mountPath": "/mnt"}],
    }
    spec = {
        "containers": [container],
        "volumes": [{"name": "scratch", "emptyDir": {"medium": "Memory"}}],
        "terminationGracePeriodSeconds": 1,
    }
    metadata = {"name": name, "labels": {"app": name}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


class Api:
    """The administrator's connection to a cluster."""

    def __init__(self, kubeconfig: Path) -> None:
        tree = yaml.safe_load(kubeconfig.read_text())
        cluster = tree["clusters"][0]["cluster"]
        user = tree["users"][0]["user"]
        authority = b64decode(cluster["certificate-authority-data"]).decode()
        context = ssl.create_default_context(cadata=authority)
        key_pair = b64decode(user["client-certificate-data"]) + b64decode(user["client-key-data"])
        with path_to(key_pair) as path:
            context.load_cert_chain(path)
        address = urlsplit(cluster["server"]).netloc
        self._connection = HTTPSConnection(address, context=context, timeout=REQUEST_TIMEOUT_S)

    def create_pod(self, name: str) -> None:
        """Create a pod, and a NodePort Service for it."""
        spec = {"type": "NodePort", "selector": {"app": name}, "ports": [{"port": 8080}]}
        self._create("services", {"metadata": {"name": name}, "spec": spec})
        self._create("pods", pod(name))

    def wait_running(self, name: str) -> None:
        until(lambda: self._state(name), "running", what=f"the pod {name} to run")

    def _state(self, name: str) -> str:
        _, tree = self._request("GET", f"pods/{name}")
        for container in tree["status"].get("containerStatuses", ()):
            return "running" if container["ready"] else str(container["state"])
        return str(tree["status"])

    def _create(self, resource: str, tree: dict[str, Any]) -> None:
        def attempt() -> object:  # the namespace may not have its ServiceAccount yet
            status, response = self._request("POST", resource, json.dumps(tree))
            return status if status == HTTPStatus.CREATED else response

        until(attempt, HTTPStatus.CREATED)

    def _request(self, method: str, path: str, body: str | None = None) -> tuple[int, Any]:
        headers = {"Content-Type": "application/json"}
        self._connection.request(method, f"{NAMESPACE}/{path}", body, headers)
        response = self._connection.getresponse()
        return response.status, json.load(response)
