"""Deploy the guestbook on a cluster, delete pods, release a broken version, and lose nothing.

Needs only this Python environment: it calls the REST API as kubectl would. If the kubeconfig is
that of a local cluster with three or five store members, the demo also kills the store's leader.
"""

import asyncio
import copy
import itertools
import json
import os
import ssl
import sys
import tempfile
import textwrap
import time
from base64 import b64decode
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from http import HTTPStatus
from pathlib import Path
from typing import Any

import aiohttp
import yaml

from pybernetes.cluster import control, plan
from pybernetes.cluster.host_isolation import is_traced, namespace_restriction
from pybernetes.cluster.spec import ClusterSpec, load
from pybernetes.machinery.errors import Unavailable
from pybernetes.machinery.host_restrictions import Restriction
from pybernetes.operations import faults
from pybernetes.operations.machines import store_members

MANIFEST = Path(__file__).with_name("guestbook.yaml")
PORT = 30080
NAMESPACE = "default"
TIMEOUT_S = 180
POLL_S = 0.1
CONFIGMAPS = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
REPLICAS = 3
REQUESTS = 60
"""How many requests show which pods are behind the Service."""
ENTRIES_PER_STEP = 10
"""Entries written before the store's leader is killed, around the kill, and after it."""
LOCALHOST_PORTS = "pybernetes.io/localhost-ports"
"""The annotation that maps the Ingress controller's ports to those of localhost: `80=8080,...`."""
COLUMNS = 100
INDENT = "   "

_step_numbers = itertools.count(1)


def start_step(title: str) -> None:
    """Print the numbered title of the next step."""
    print(f"\n{next(_step_numbers)}. {title}", flush=True)


def report(result: str) -> None:
    """Print a result of the current step."""
    lines = textwrap.wrap(result, COLUMNS - len(INDENT), break_on_hyphens=False)
    for line in lines:
        print(INDENT + line, flush=True)


class Api:
    """The Kubernetes API of a kubeconfig's cluster."""

    def __init__(self, kubeconfig: Path) -> None:
        config = yaml.safe_load(kubeconfig.read_text())
        cluster = config["clusters"][0]["cluster"]
        user = config["users"][0]["user"]
        self.server = cluster["server"]
        ca_pem = b64decode(cluster["certificate-authority-data"]).decode()
        self.tls = ssl.create_default_context(cadata=ca_pem)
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

    @asynccontextmanager
    async def watch(self, path: str, name: str) -> AsyncIterator[aiohttp.StreamReader]:
        """Watch one object of a collection. Each line of the stream is a watch event in JSON."""
        query = {"watch": "true", "fieldSelector": f"metadata.name={name}"}
        no_timeout = aiohttp.ClientTimeout(total=None)
        async with self.http.get(path, params=query, timeout=no_timeout) as response:
            yield response.content

    async def apply(self, manifest: dict[str, Any]) -> str:
        """Create an object, or merge-patch it if it exists. Return what was done, in one word."""
        group = "/api/v1" if manifest["apiVersion"] == "v1" else f"/apis/{manifest['apiVersion']}"
        plural = "ingresses" if manifest["kind"] == "Ingress" else f"{manifest['kind'].lower()}s"
        path = f"{group}/namespaces/{NAMESPACE}/{plural}"
        async with self.http.post(path, json=manifest) as response:
            if response.status != HTTPStatus.CONFLICT:
                await exit_on_error(response)
                return "created"
        headers = {"Content-Type": "application/merge-patch+json"}
        body = json.dumps(manifest)
        name = manifest["metadata"]["name"]
        async with self.http.patch(f"{path}/{name}", data=body, headers=headers) as response:
            is_invalid = response.status == HTTPStatus.UNPROCESSABLE_ENTITY
            if not (is_invalid and manifest["kind"] == "StatefulSet"):
                await exit_on_error(response)
                return "configured"
        # An earlier run could not use volumes, and volumeClaimTemplates are immutable.
        async with self.http.delete(f"{path}/{name}") as response:
            await exit_on_error(response)
        async with self.http.post(path, json=manifest) as response:
            await exit_on_error(response)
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

    async def wait_for_rollback(self, name: str) -> str:
        """Return the reason once a Deployment's template has been restored."""
        path = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments"
        async with self.watch(path, name) as events:
            async for line in events:
                for condition in json.loads(line)["object"]["status"]["conditions"]:
                    if (condition["type"], condition["reason"]) == ("Stalled", "RolledBack"):
                        return str(condition["message"])
        raise SystemExit("the watch ended before the rollback")

    async def replace_pod(self, name: str) -> None:
        """Delete a StatefulSet's pod, and return once its successor is ready."""
        path = f"/api/v1/namespaces/{NAMESPACE}/pods"
        async with self.watch(path, name) as events:
            old_uid = json.loads(await events.readline())["object"]["metadata"]["uid"]
            await self.delete_pod(name)
            async for line in events:
                pod = json.loads(line)["object"]
                is_ready = any(
                    condition["type"] == "Ready" and condition["status"] == "True"
                    for condition in pod["status"].get("conditions", ())
                )
                if pod["metadata"]["uid"] != old_uid and is_ready:
                    return

    async def node_address(self) -> str:
        """Return a node's InternalIP; 127.0.0.1 may lead to another cluster's Service."""
        async with self.http.get("/api/v1/nodes") as response:
            await exit_on_error(response)
            addresses = json.loads(await response.text())["items"][0]["status"]["addresses"]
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
            await exit_on_error(response)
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
            await exit_on_error(response)
            return True

    async def take_records(self) -> set[str]:
        """Delete the entries' ConfigMaps; return those that existed."""
        query = {"labelSelector": "app=guestbook-entry"}
        async with self.http.get(CONFIGMAPS, params=query) as response:
            await exit_on_error(response)
            items = json.loads(await response.text())["items"]
        async with self.http.delete(CONFIGMAPS, params=query) as response:
            await exit_on_error(response)
        return {item["metadata"]["name"] for item in items}

    async def delete_pod(self, name: str) -> None:
        """Delete a pod, as `kubectl delete pod` does."""
        async with self.http.delete(f"/api/v1/namespaces/{NAMESPACE}/pods/{name}") as response:
            await exit_on_error(response)


async def exit_on_error(response: aiohttp.ClientResponse) -> None:
    """Exit with the server's message if the response is an error."""
    if response.status >= 400:
        raise SystemExit(f"{response.method} {response.url.path}: {await response.text()}")


def without_volumes(manifest: dict[str, Any]) -> dict[str, Any]:
    """Remove the database's volumes, for hosts that cannot mount; its data is then ephemeral."""
    if manifest["kind"] == "StatefulSet":
        del manifest["spec"]["volumeClaimTemplates"]
        for container in manifest["spec"]["template"]["spec"]["containers"]:
            del container["volumeMounts"]
            container["env"] = [
                variable for variable in container["env"] if variable["name"] != "DATA"
            ]
    return manifest


async def sign(url: str, entry: str) -> None:
    """Add an entry to the guestbook."""
    async with aiohttp.ClientSession() as http, http.post(f"{url}/entries", data=entry) as response:
        response.raise_for_status()


async def read_entries(url: str) -> list[str]:
    """Return the guestbook's entries."""
    async with aiohttp.ClientSession() as http, http.get(f"{url}/entries") as response:
        response.raise_for_status()
        texts: list[str] = json.loads(await response.text())
        return texts


async def wait_until_reachable(url: str) -> None:
    """Return once the guestbook reaches its database: Services lag a moment behind their pods."""
    while True:
        try:
            await read_entries(url)
            return
        except aiohttp.ClientConnectionError:
            await asyncio.sleep(POLL_S)


async def count_responses(url: str, times: int) -> Counter[str]:
    """Send requests to the Service, each on a new connection; count the responses by pod."""
    pods: Counter[str] = Counter()
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True)) as http:
        for _ in range(times):
            async with http.get(f"{url}/whoami") as response:
                response.raise_for_status()
                pods[json.loads(await response.text())["pod"]] += 1
    return pods


async def wait_for_replicas(url: str, except_pod: str = "") -> None:
    """Return once every replica has answered: a Service learns of ready pods a moment later."""
    pods: set[str] = set()
    while True:
        pods.update(await count_responses(url, REPLICAS))
        if len(pods - {except_pod}) >= REPLICAS:
            return
        await asyncio.sleep(POLL_S)


async def deploy(api: Api, manifests: list[dict[str, Any]]) -> str:
    """Apply the manifests, and return the guestbook's URL once it has accepted an entry."""
    start_step("Deploy a guestbook with a database")
    for manifest in manifests:
        outcome = await api.apply(manifest)
        report(f"{manifest['kind'].lower()}/{manifest['metadata']['name']} {outcome}")
    await api.wait_for_rollout("statefulset", "guestbook-db")
    await api.wait_for_rollout("deployment", "guestbook")
    url = f"http://{await api.node_address()}:{PORT}"
    await wait_until_reachable(url)
    await wait_for_replicas(url)
    await sign(url, "Hello from the demo")
    report(f"All pods are ready, and {url}/ has accepted an entry.")
    return url


async def show_load_balancing(url: str) -> str:
    """Show how the Service spreads requests. Return the name of a pod that answered."""
    start_step(f"Send {REQUESTS} requests to its Service")
    responses = await count_responses(url, REQUESTS)
    for pod, count in sorted(responses.items()):
        report(f"Pod {pod} answered {count}.")
    return next(iter(responses))


async def delete_web_pod(api: Api, url: str, pod: str) -> None:
    """Delete one of the guestbook's pods, and send requests while it terminates."""
    start_step("Delete a pod while requests run")
    await api.delete_pod(pod)
    await count_responses(url, REQUESTS)
    report(f"Pod {pod} was deleted. None of {REQUESTS} requests failed.")
    await api.wait_for_rollout("deployment", "guestbook")
    await wait_for_replicas(url, except_pod=pod)
    report(f"The Deployment has replaced it, and {REPLICAS} pods answer.")


async def release_broken_version(api: Api, url: str, deployment: dict[str, Any]) -> None:
    """Release a version that crashes, and send requests until it has been rolled back."""
    broken = copy.deepcopy(deployment)
    broken["metadata"]["annotations"] = {"pybernetes.io/auto-rollback": "true"}
    program = "raise SystemExit('this release is broken')"
    broken["spec"]["template"]["spec"]["containers"][0]["command"] = ["python3", "-c", program]
    start_step("Release a version that crashes, with automatic rollback")
    await api.apply(broken)
    async with asyncio.TaskGroup() as tasks:
        rollback = tasks.create_task(api.wait_for_rollback("guestbook"))
        answered = 0
        while not rollback.done():
            answered += (await count_responses(url, 5)).total()
            await asyncio.wait([rollback], timeout=0.25)
    report(rollback.result())
    report(f"None of {answered} requests failed meanwhile.")
    await api.apply(deployment)  # until the next write, its status reports the failed release
    await api.wait_for_rollout("deployment", "guestbook")


def local_cluster(kubeconfig: Path) -> ClusterSpec | None:
    """Return the cluster whose data directory holds the kubeconfig, if there is one."""
    path = kubeconfig.resolve()
    spec = load(path.parent) if path.with_name("cluster.json").exists() else None
    return spec if spec and spec.kubeconfig == path else None


async def store_leader(spec: ClusterSpec) -> str:
    """Return the process name of the store's leader, once there is one."""
    names = {peer: name for name, peer in plan.initial_cluster(spec).items()}
    async with store_members.connect(spec) as members:
        assert members is not None
        while True:
            with suppress(Unavailable):  # an election is running
                if peer := await members.leader():
                    return names[peer]
            await asyncio.sleep(POLL_S)


def wait_restarted(spec: ClusterSpec, name: str, killed_pid: int) -> None:
    """Return once the supervisor has replaced a killed process, and the new one is ready."""
    for status in control.statuses(spec, TIMEOUT_S):
        process = next(process for process in status["processes"] if process["name"] == name)
        if process["state"] == "ready" and process["pid"] != killed_pid:
            return
    raise SystemExit(f"the cluster stopped before {name} was restarted")


async def kill_store_leader(api: Api, url: str, spec: ClusterSpec) -> None:
    """Kill the store's leader while entries are written, and check that none is lost.

    The guestbook's database does not use the store, so each entry is also written as a ConfigMap.
    """
    signed: set[str] = set()
    waits_s: dict[str, float] = {}  # how long each acknowledged ConfigMap write took

    async def write() -> None:
        goal = len(waits_s) + ENTRIES_PER_STEP
        while len(waits_s) < goal:
            entry = f"guest-{os.urandom(4).hex()}"
            await sign(url, entry)
            signed.add(entry)
            started_s = time.monotonic()
            if await api.record(entry):
                waits_s[entry] = time.monotonic() - started_s

    await write()
    leader = await store_leader(spec)
    report(f"The leader, {leader}, gets SIGKILL.")
    async with asyncio.TaskGroup() as tasks:
        killed = tasks.create_task(asyncio.to_thread(faults.kill, spec, leader))
        await write()
    await write()
    new_leader = await store_leader(spec)
    report(f"{new_leader} was elected. The slowest write took {max(waits_s.values()):.1f} s.")
    lost_from_guestbook = signed - set(await read_entries(url))
    lost_from_store = waits_s.keys() - await api.take_records()
    if lost := lost_from_guestbook | lost_from_store:
        raise SystemExit(f"acknowledged entries were lost: {', '.join(sorted(lost))}")
    report(
        f"No acknowledged entry was lost: {len(signed)} in the guestbook,"
        f" {len(waits_s)} in the store."
    )
    if failed := len(signed) - len(waits_s):
        report(f"Writes to the store that got an error instead of an acknowledgement: {failed}.")
    await asyncio.to_thread(wait_restarted, spec, leader, killed.result())
    report(f"{leader} has been restarted.")


async def show_store_failover(api: Api, url: str, spec: ClusterSpec | None) -> None:
    """Kill the store's leader, or say why this cluster has none to kill."""
    start_step("Kill the store's leader during writes")
    if spec is None or spec.machine or spec.etcd_servers:
        report("Skipped: the store's members are not a local cluster's processes.")
    elif spec.stores == 1:
        report("Skipped: this cluster was created with one store member, and failover needs three.")
        report("`make clean demo` DELETES the checkout's cluster and creates one with three.")
    else:
        await kill_store_leader(api, url, spec)


async def delete_database_pod(api: Api, url: str, restriction: Restriction | None) -> None:
    """Delete the database's pod, and check that its volume keeps the entries."""
    start_step("Delete the database's pod")
    if restriction:
        report(f"Skipped: the database has no volume, because {restriction.cause}.")
        print(f"{INDENT}Fix: {restriction.fix}")  # not wrapped, so that it can be copied
        return
    before = await read_entries(url)
    await api.replace_pod("guestbook-db-0")
    await wait_until_reachable(url)
    if lost := set(before) - set(await read_entries(url)):
        raise SystemExit(f"the database has lost entries: {', '.join(sorted(lost))}")
    report(f"The new pod has the same volume, with every entry ({len(before)} in all).")


async def main(kubeconfig: Path, restriction: Restriction | None) -> None:
    """Run the demo. `restriction` says why this host cannot mount volumes; None if it can."""
    manifests = list(yaml.safe_load_all(MANIFEST.read_text()))
    if restriction:
        manifests = [without_volumes(manifest) for manifest in manifests]
    async with Api(kubeconfig) as api, asyncio.timeout(TIMEOUT_S):
        url = await deploy(api, manifests)
        pod = await show_load_balancing(url)
        await delete_web_pod(api, url, pod)
        await release_broken_version(api, url, manifests[-1])
        await show_store_failover(api, url, local_cluster(kubeconfig))
        await delete_database_pod(api, url, restriction)
        print(f"\nThe guestbook stays at {url}/ ; `make down` stops the cluster.")
        if urls := await api.ingress_urls():
            print("Open it in a browser, through its Ingress:", " or ".join(urls))


if __name__ == "__main__":
    default = Path.home() / ".pybernetes" / "kubeconfig"
    kubeconfig_path = sys.argv[1] if len(sys.argv) > 1 else os.environ.get("KUBECONFIG", default)
    asyncio.run(main(Path(kubeconfig_path), None if is_traced() else namespace_restriction()))
