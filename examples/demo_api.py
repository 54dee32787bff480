"""The calls of Kubernetes' REST API that demo.py makes."""

import json
import ssl
import tempfile
from base64 import b64decode
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from http import HTTPStatus
from pathlib import Path
from typing import Any

import aiohttp
import yaml

NAMESPACE = "default"
CONFIGMAPS = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
LOCALHOST_PORTS = "pybernetes.io/localhost-ports"
"""The annotation that maps the Ingress controller's ports to those of localhost: `80=8080,...`."""


class DemoError(Exception):
    """The demo cannot go on. The message says why."""


class Api:
    """The Kubernetes API of a kubeconfig's cluster."""

    def __init__(self, kubeconfig: Path) -> None:
        try:
            config = yaml.safe_load(kubeconfig.read_text())
            cluster = config["clusters"][0]["cluster"]
            user = config["users"][0]["user"]
            self.server = cluster["server"]
            ca_pem = b64decode(cluster["certificate-authority-data"]).decode()
            certificate = b64decode(user["client-certificate-data"])
            key = b64decode(user["client-key-data"])
        except (LookupError, TypeError, ValueError, yaml.YAMLError) as error:
            raise DemoError(f"{kubeconfig} is no kubeconfig with a client certificate") from error
        self.tls = ssl.create_default_context(cadata=ca_pem)
        with tempfile.NamedTemporaryFile() as pem:
            pem.write(certificate + key)
            pem.flush()
            self.tls.load_cert_chain(pem.name)

    async def __aenter__(self) -> Api:
        connector = aiohttp.TCPConnector(ssl=self.tls)
        self.http = aiohttp.ClientSession(self.server, connector=connector)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.http.close()

    @asynccontextmanager
    async def watch(self, path: str, name: str) -> AsyncIterator[aiohttp.StreamReader]:
        """Watch one object of a collection. Each line of the stream is a watch event in JSON."""
        query = {"watch": "true", "fieldSelector": f"metadata.name={name}"}
        no_timeout = aiohttp.ClientTimeout(total=None)
        async with self.http.get(path, params=query, timeout=no_timeout) as response:
            await raise_on_error(response)
            yield response.content

    async def apply(self, manifest: dict[str, Any]) -> str:
        """Create an object, or merge-patch it if it exists. Return what was done, in one word."""
        group = "/api/v1" if manifest["apiVersion"] == "v1" else f"/apis/{manifest['apiVersion']}"
        plural = "ingresses" if manifest["kind"] == "Ingress" else f"{manifest['kind'].lower()}s"
        path = f"{group}/namespaces/{NAMESPACE}/{plural}"
        async with self.http.post(path, json=manifest) as response:
            if response.status != HTTPStatus.CONFLICT:
                await raise_on_error(response)
                return "created"
        headers = {"Content-Type": "application/merge-patch+json"}
        body = json.dumps(manifest)
        name = manifest["metadata"]["name"]
        async with self.http.patch(f"{path}/{name}", data=body, headers=headers) as response:
            is_invalid = response.status == HTTPStatus.UNPROCESSABLE_ENTITY
            if not (is_invalid and manifest["kind"] == "StatefulSet"):
                await raise_on_error(response)
                return "configured"
        # An earlier run could not use volumes, and volumeClaimTemplates are immutable.
        async with self.http.delete(f"{path}/{name}") as response:
            await raise_on_error(response)
        async with self.http.post(path, json=manifest) as response:
            await raise_on_error(response)
            return "replaced"

    async def wait_for_rollout(self, kind: str, name: str) -> None:
        """Return once every replica is updated and available."""
        path = f"/apis/apps/v1/namespaces/{NAMESPACE}/{kind}s"
        async with self.watch(path, name) as events:
            async for line in events:
                workload = json.loads(line)["object"]
                spec = workload["spec"]
                status = workload.get("status", {})
                is_observed = status.get("observedGeneration") == workload["metadata"]["generation"]
                fields = ("replicas", "updatedReplicas", "availableReplicas")
                counts = {status.get(field) for field in fields}
                if is_observed and counts == {spec["replicas"]}:
                    return
        raise DemoError(f"the watch ended before the rollout of {kind}/{name}")

    async def wait_for_rollback(self, name: str) -> str:
        """Return the reason once a Deployment's template has been restored."""
        path = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments"
        async with self.watch(path, name) as events:
            async for line in events:
                for condition in json.loads(line)["object"]["status"]["conditions"]:
                    if (condition["type"], condition["reason"]) == ("Stalled", "RolledBack"):
                        return str(condition["message"])
        raise DemoError("the watch ended before the rollback")

    async def replace_pod(self, name: str) -> None:
        """Delete a StatefulSet's pod, and return once its successor is ready."""
        path = f"/api/v1/namespaces/{NAMESPACE}/pods"
        async with self.watch(path, name) as events:
            old_uid = json.loads(await events.readline())["object"]["metadata"]["uid"]
            await self.delete_pod(name)
            async for line in events:
                pod = json.loads(line)["object"]
                if pod["metadata"]["uid"] != old_uid and _is_ready(pod):
                    return
        raise DemoError(f"the watch ended before pod/{name} was replaced")

    async def delete_waiting_pods(self, app: str, reasons: Collection[str]) -> int:
        """Delete the pods with a container that waits for one of the reasons; return how many."""
        stuck = [pod for pod in await self._pods_of(app) if _waiting_reasons(pod) & set(reasons)]
        for pod in stuck:
            # Without a grace period, the pod is gone on return, so nothing reports its old status.
            path = f"/api/v1/namespaces/{NAMESPACE}/pods/{pod['metadata']['name']}"
            async with self.http.delete(path, params={"gracePeriodSeconds": 0}) as response:
                if response.status != HTTPStatus.NOT_FOUND:
                    await raise_on_error(response)
        return len(stuck)

    async def _pods_of(self, app: str) -> list[dict[str, Any]]:
        path = f"/api/v1/namespaces/{NAMESPACE}/pods"
        async with self.http.get(path, params={"labelSelector": f"app={app}"}) as response:
            await raise_on_error(response)
            return list(json.loads(await response.text())["items"])

    async def nodes_of(self, app: str) -> list[str]:
        """Return the node of each of an application's pods, except those that are being deleted."""
        pods = await self._pods_of(app)
        staying = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
        return [pod["spec"].get("nodeName", "") for pod in staying]

    async def nodes_with_other_pods(self, app: str) -> set[str]:
        """Return the nodes on which pods of other applications are to run."""
        params = {"fieldSelector": "status.phase!=Succeeded,status.phase!=Failed"}
        async with self.http.get("/api/v1/pods", params=params) as response:
            await raise_on_error(response)
            pods = json.loads(await response.text())["items"]
        return {
            pod["spec"].get("nodeName", "")
            for pod in pods
            if pod["metadata"]["namespace"] != NAMESPACE
            or pod["metadata"].get("labels", {}).get("app") != app
        }

    async def wait_for_node(self, name: str, *, is_ready: bool) -> None:
        """Return once a node is Ready, or once it is not."""
        async with self.watch("/api/v1/nodes", name) as events:
            async for line in events:
                if _is_ready(json.loads(line)["object"]) == is_ready:
                    return
        raise DemoError(f"the watch ended before node/{name} changed")

    async def node_address(self, name: str) -> str:
        """Return a node's InternalIP; 127.0.0.1 may lead to another cluster's Service."""
        async with self.http.get(f"/api/v1/nodes/{name}") as response:
            await raise_on_error(response)
            addresses = json.loads(await response.text())["status"]["addresses"]
        address: str = next(
            entry["address"] for entry in addresses if entry["type"] == "InternalIP"
        )
        return address

    async def ingress_urls(self) -> list[str]:
        """Return the guestbook's URLs for a browser; none if the Ingress controller is off."""
        path = "/api/v1/namespaces/kube-system/services/pybernetes-ingress"
        async with self.http.get(path) as response:
            if response.status == 404:
                return []
            await raise_on_error(response)
            annotations = json.loads(await response.text())["metadata"]["annotations"]
        urls = []
        for mapping in filter(None, annotations[LOCALHOST_PORTS].split(",")):
            port, local_port = mapping.split("=")
            scheme = "https" if port == "443" else "http"
            port_suffix = "" if local_port == port else f":{local_port}"
            urls.append(f"{scheme}://guestbook.localhost{port_suffix}/")
        return urls

    async def record(self, entry: str) -> bool:
        """Create a ConfigMap for an entry; return whether the write was acknowledged."""
        metadata = {"name": entry, "labels": {"app": "guestbook-entry"}}
        async with self.http.post(CONFIGMAPS, json={"metadata": metadata}) as response:
            if response.status >= 500:  # the store's leader died with this write in flight
                return False
            await raise_on_error(response)
            return True

    async def take_records(self) -> set[str]:
        """Delete the entries' ConfigMaps; return those that existed."""
        query = {"labelSelector": "app=guestbook-entry"}
        async with self.http.get(CONFIGMAPS, params=query) as response:
            await raise_on_error(response)
            items = json.loads(await response.text())["items"]
        async with self.http.delete(CONFIGMAPS, params=query) as response:
            await raise_on_error(response)
        return {item["metadata"]["name"] for item in items}

    async def delete_pod(self, name: str) -> None:
        """Delete a pod, as `kubectl delete pod` does."""
        async with self.http.delete(f"/api/v1/namespaces/{NAMESPACE}/pods/{name}") as response:
            await raise_on_error(response)


def _waiting_reasons(pod: dict[str, Any]) -> set[str]:
    statuses = pod["status"].get("containerStatuses", ())
    return {status["state"].get("waiting", {}).get("reason", "") for status in statuses}


def _is_ready(resource: dict[str, Any]) -> bool:
    return any(
        condition["type"] == "Ready" and condition["status"] == "True"
        for condition in resource["status"].get("conditions", ())
    )


async def raise_on_error(response: aiohttp.ClientResponse) -> None:
    """Raise DemoError with the server's message if the response is an error."""
    if response.status >= 400:
        raise DemoError(f"{response.method} {response.url.path}: {await response.text()}")
