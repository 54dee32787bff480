"""Deploy the guestbook on a running cluster, sign it, delete pods, and check that no data is lost.

Needs only this Python environment: it calls the REST API as kubectl would.
"""

import asyncio
import json
import os
import ssl
import sys
import tempfile
from base64 import b64decode
from collections import Counter
from pathlib import Path
from typing import Any

import aiohttp
import yaml

from pybernetes.cluster.host_isolation import namespace_restriction
from pybernetes.machinery.host_restrictions import Restriction

MANIFEST = Path(__file__).with_name("guestbook.yaml")
PORT = 30080
NAMESPACE = "default"
TIMEOUT_S = 120
LOCALHOST_PORTS = "pybernetes.io/localhost-ports"


class Api:
    """The Kubernetes API of a kubeconfig's cluster."""

    def __init__(self, kubeconfig: Path) -> None:
        config = yaml.safe_load(kubeconfig.read_text())
        cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
        self.server = cluster["server"]
        authority = b64decode(cluster["certificate-authority-data"]).decode()
        self.tls = ssl.create_default_context(cadata=authority)
        with tempfile.NamedTemporaryFile() as pem:
            pem.write(b64decode(user["client-certificate-data"]))
            pem.write(b64decode(user["client-key-data"]))
            pem.flush()
            self.tls.load_cert_chain(pem.name)

    async def __aenter__(self) -> "Api":
        connector = aiohttp.TCPConnector(ssl=self.tls)
        self.http = aiohttp.ClientSession(self.server, connector=connector)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.http.close()

    async def apply(self, tree: dict[str, Any]) -> str:
        """Create an object, or merge-patch it if it exists."""
        group = "/api/v1" if tree["apiVersion"] == "v1" else f"/apis/{tree['apiVersion']}"
        plural = "ingresses" if tree["kind"] == "Ingress" else f"{tree['kind'].lower()}s"
        path = f"{group}/namespaces/{NAMESPACE}/{plural}"
        async with self.http.post(path, json=tree) as answer:
            if answer.status != 409:
                await check(answer)
                return "created"
        kind = {"Content-Type": "application/merge-patch+json"}
        body = json.dumps(tree)
        name = tree["metadata"]["name"]
        async with self.http.patch(f"{path}/{name}", data=body, headers=kind) as answer:
            if answer.status != 422 or tree["kind"] != "StatefulSet":
                await check(answer)
                return "configured"
        # An earlier run could not use volumes, and volumeClaimTemplates are immutable.
        async with self.http.delete(f"{path}/{name}") as answer:
            await check(answer)
        async with self.http.post(path, json=tree) as answer:
            await check(answer)
            return "replaced"

    async def rolled_out(self, kind: str, name: str) -> None:
        """Return once every replica is updated and available."""
        path = f"/apis/apps/v1/namespaces/{NAMESPACE}/{kind}s"
        query = {"watch": "true", "fieldSelector": f"metadata.name={name}"}
        forever = aiohttp.ClientTimeout(total=None)
        async with self.http.get(path, params=query, timeout=forever) as answer:
            async for line in answer.content:
                event = json.loads(line)["object"]
                spec, status = event["spec"], event.get("status", {})
                seen = status.get("observedGeneration") == event["metadata"]["generation"]
                counts = {status.get(key) for key in ("updatedReplicas", "availableReplicas")}
                if seen and counts == {spec["replicas"]}:
                    return

    async def replace_pod(self, name: str) -> None:
        """Delete a StatefulSet's pod, and return once its successor is ready."""
        path = f"/api/v1/namespaces/{NAMESPACE}/pods"
        query = {"watch": "true", "fieldSelector": f"metadata.name={name}"}
        forever = aiohttp.ClientTimeout(total=None)
        async with self.http.get(path, params=query, timeout=forever) as answer:
            old = json.loads(await answer.content.readline())["object"]["metadata"]["uid"]
            await self.delete_pod(name)
            async for line in answer.content:
                pod = json.loads(line)["object"]
                conditions = {x["type"]: x["status"] for x in pod["status"].get("conditions", ())}
                if pod["metadata"]["uid"] != old and conditions.get("Ready") == "True":
                    return

    async def node_address(self) -> str:
        """Return a node's InternalIP; 127.0.0.1 may lead to another cluster's Service."""
        async with self.http.get("/api/v1/nodes") as answer:
            await check(answer)
            told = json.loads(await answer.text())["items"][0]["status"]["addresses"]
        address: str = next(each["address"] for each in told if each["type"] == "InternalIP")
        return address

    async def ingress_urls(self) -> list[str]:
        """Return the guestbook's URLs for a browser; none if the Ingress controller is off."""
        path = "/api/v1/namespaces/kube-system/services/pybernetes-ingress"
        async with self.http.get(path) as answer:
            if answer.status == 404:
                return []
            await check(answer)
            annotations = json.loads(await answer.text())["metadata"]["annotations"]
        pairs = (each.split("=") for each in annotations[LOCALHOST_PORTS].split(",") if each)
        return [
            f"{'https' if port == '443' else 'http'}://guestbook.localhost"
            f"{'' if local == port else ':' + local}/"
            for port, local in pairs
        ]

    async def delete_pod(self, name: str) -> None:
        """Delete a pod, as `kubectl delete pod` does."""
        async with self.http.delete(f"/api/v1/namespaces/{NAMESPACE}/pods/{name}") as answer:
            await check(answer)


async def check(answer: aiohttp.ClientResponse) -> None:
    """Exit with the server's message if the response is an error."""
    if answer.status >= 400:
        raise SystemExit(f"{answer.method} {answer.url.path}: {await answer.text()}")


def without_volumes(tree: dict[str, Any]) -> dict[str, Any]:
    """Remove the database's volumes, for hosts that cannot mount; its data is then ephemeral."""
    if tree["kind"] == "StatefulSet":
        del tree["spec"]["volumeClaimTemplates"]
        for container in tree["spec"]["template"]["spec"]["containers"]:
            del container["volumeMounts"]
            container["env"] = [each for each in container["env"] if each["name"] != "DATA"]
    return tree


async def sign(url: str, entry: str) -> None:
    """Add an entry to the guestbook."""
    async with aiohttp.ClientSession() as http, http.post(f"{url}/entries", data=entry) as answer:
        answer.raise_for_status()


async def entries(url: str) -> list[str]:
    """Return the guestbook's entries."""
    async with aiohttp.ClientSession() as http, http.get(f"{url}/entries") as answer:
        answer.raise_for_status()
        found: list[str] = json.loads(await answer.text())
        return found


async def reachable(url: str) -> None:
    """Return once the guestbook reaches its database: Services lag a moment behind their pods."""
    while True:
        try:
            await entries(url)
            return
        except aiohttp.ClientConnectionError:
            await asyncio.sleep(0.1)


async def ask(url: str, times: int) -> Counter[str]:
    """Send requests to the Service, each on a new connection; count the responses by pod."""
    pods: Counter[str] = Counter()
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True)) as http:
        for _ in range(times):
            async with http.get(f"{url}/whoami") as answer:
                answer.raise_for_status()
                pods[json.loads(await answer.text())["pod"]] += 1
    return pods


async def main(kubeconfig: Path, restriction: Restriction | None) -> None:
    """Run the demo."""
    async with Api(kubeconfig) as api, asyncio.timeout(TIMEOUT_S):
        for each in yaml.safe_load_all(MANIFEST.read_text()):
            tree = without_volumes(each) if restriction else each
            print(f"{tree['kind'].lower()}/{tree['metadata']['name']} {await api.apply(tree)}")
        for kind, name in (("statefulset", "guestbook-db"), ("deployment", "guestbook")):
            await api.rolled_out(kind, name)
            print(f"{kind} {name} successfully rolled out")
        url = f"http://{await api.node_address()}:{PORT}"
        await reachable(url)
        await sign(url, "Hello from the demo")
        print(f"{url}/ says: {await entries(url)}")
        pods = await ask(url, 60)
        print("60 requests were answered by:", dict(pods))
        victim = next(iter(pods))
        print(f"deleting pod {victim} while requests run ...")
        await api.delete_pod(victim)
        print("60 more, none failed:", dict(await ask(url, 60)))
        await api.rolled_out("deployment", "guestbook")
        print("three replicas are available again:", dict(await ask(url, 60)))
        if restriction:
            print(f"the database has no volume, and would lose its entries, because {restriction}")
        else:
            print("deleting the database's pod ...")
            await api.replace_pod("guestbook-db-0")
            await reachable(url)
            print("its successor has kept all entries:", await entries(url))
        print(f"\nThe guestbook stays at {url}/ ; `make down` stops the cluster.")
        if urls := await api.ingress_urls():
            print("Open it in a browser, through its Ingress:", " or ".join(urls))


if __name__ == "__main__":
    default = Path.home() / ".pybernetes" / "kubeconfig"
    given = sys.argv[1] if len(sys.argv) > 1 else os.environ.get("KUBECONFIG", default)
    asyncio.run(main(Path(given), namespace_restriction()))
