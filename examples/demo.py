"""Deploy the guestbook on a cluster, delete pods, release a broken version, and lose nothing.

Needs only this Python environment: it calls the REST API as kubectl would. If the kubeconfig is
that of a local cluster, the demo also kills the store's leader and cuts the power of a node.
"""

import asyncio
import copy
import itertools
import json
import os
import sys
import textwrap
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any

import aiohttp
import yaml
from demo_api import Api, DemoError
from demo_diagnosis import HOPELESS, Diagnosis, Stuck
from demo_image import build_image

from pybernetes.cluster import control, fault_record, launch, node_timeouts, plan
from pybernetes.cluster.host_isolation import is_traced, namespace_restriction
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load
from pybernetes.contracts.node_faults import Kind
from pybernetes.machinery.errors import ApiError, Unavailable
from pybernetes.machinery.host_restrictions import Restriction
from pybernetes.operations.faults import node_faults, service_faults
from pybernetes.operations.machines import store_members

MANIFEST = Path(__file__).with_name("guestbook.yaml")
PUBLIC_IMAGE = "python:3.14-slim"
PORT = 30080
TIMEOUT_S = 180
POLL_S = 0.1
MOVE_S_MAX = 60
"""The longest that the demo waits for the pods of a stopped node to move."""
REPLICAS = 3
REQUESTS = 60
"""How many requests show which pods are behind the Service."""
ENTRIES_PER_STEP = 10
"""Entries written before the store's leader is killed, around the kill, and after it."""
COLUMNS = 100
INDENT = "   "
EXPECTED_ERRORS = (DemoError, ClusterError, ApiError, aiohttp.ClientError, OSError)

_step_numbers = itertools.count(1)


def start_step(title: str) -> None:
    """Print the numbered title of the next step."""
    print(f"\n{next(_step_numbers)}. {title}", flush=True)


def report(result: str) -> None:
    """Print a result of the current step."""
    lines = textwrap.wrap(result, COLUMNS - len(INDENT), break_on_hyphens=False)
    for line in lines:
        print(INDENT + line, flush=True)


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


async def replace_stuck_pods(api: Api) -> None:
    """Delete the pods that an earlier run could not start. Their back-off may last minutes."""
    for app in ("guestbook-db", "guestbook"):
        if count := await api.delete_waiting_pods(app, (*HOPELESS, "ErrImagePull")):
            print(f"Deleted {count} of {app}'s pods, which an earlier run could not start.")


async def deploy(api: Api, manifests: list[dict[str, Any]]) -> str:
    """Apply the manifests, and return the guestbook's URL once it has accepted an entry."""
    start_step("Deploy a guestbook with a database")
    for manifest in manifests:
        outcome = await api.apply(manifest)
        report(f"{manifest['kind'].lower()}/{manifest['metadata']['name']} {outcome}")
    await api.wait_for_rollout("statefulset", "guestbook-db")
    await api.wait_for_rollout("deployment", "guestbook")
    (database_node,) = await api.nodes_of("guestbook-db")
    url = f"http://{await api.node_address(database_node)}:{PORT}"  # this node keeps its power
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
    raise DemoError(f"the cluster stopped before {name} was restarted")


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
        killed = tasks.create_task(asyncio.to_thread(service_faults.kill, spec, leader))
        await write()
    await write()
    new_leader = await store_leader(spec)
    report(f"{new_leader} was elected. The slowest write took {max(waits_s.values()):.1f} s.")
    lost_from_guestbook = signed - set(await read_entries(url))
    lost_from_store = waits_s.keys() - await api.take_records()
    if lost := lost_from_guestbook | lost_from_store:
        raise DemoError(f"acknowledged entries were lost: {', '.join(sorted(lost))}")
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
        raise DemoError(f"the database has lost entries: {', '.join(sorted(lost))}")
    report(f"The new pod has the same volume, with every entry ({len(before)} in all).")


def seconds_until_pods_move(spec: ClusterSpec) -> float:
    """Return how long a running cluster leaves a Deployment's pods on a dead node."""
    return sum(node_timeouts.timeouts_s(spec, launch.read(spec).settings))


async def show_power_cut(api: Api, url: str, spec: ClusterSpec | None) -> None:
    """Cut the power of a node, or say why this cluster cannot show that."""
    start_step("Cut the power of a node")
    web_pods = Counter(await api.nodes_of("guestbook"))
    for spared in await api.nodes_with_other_pods("guestbook"):  # the database's, or the user's
        del web_pods[spared]
    if spec is None or spec.machine:
        report("Skipped: the nodes are not a local cluster's processes.")
    elif (move_s := seconds_until_pods_move(spec)) > MOVE_S_MAX:
        report(f"Skipped: like Kubernetes, this cluster waits {move_s:.0f} s before it moves pods.")
        report("`make down demo` restarts it with shorter timeouts.")
    elif fault_record.read(spec):
        report("Skipped: a node has a fault already.")
    elif not web_pods:
        report("Skipped: each node also runs the database, which has no replica, or another pod.")
    else:
        [(node, pod_count)] = web_pods.most_common(1)
        try:
            await asyncio.to_thread(node_faults.check, spec, Kind.STOP, [node])
        except ClusterError as refusal:
            print(f"{INDENT}Skipped: {refusal}")  # not wrapped, so that its fix can be copied
            return
        report(f"`pybernetes node stop {node}` kills {pod_count} of the {REPLICAS} web pods.")
        report(f"This cluster moves them after about {move_s:.0f} s; Kubernetes waits 350 s.")
        await cut_power(api, url, spec, node)


async def wait_for_eviction(api: Api, node: str) -> None:
    """Return once all web pods of a node are being deleted."""
    while True:
        if node not in await api.nodes_of("guestbook"):
            return
        await asyncio.sleep(POLL_S)


async def cut_power(api: Api, url: str, spec: ClusterSpec, node: str) -> None:
    """Keep a node off until its pods have been replaced on other nodes."""
    try:
        await asyncio.to_thread(node_faults.stop, spec, [node])
        stopped_s = time.monotonic()
        await api.wait_for_node(node, is_ready=False)
        report(f"After {time.monotonic() - stopped_s:.0f} s, the node is NotReady.")
        await wait_for_eviction(api, node)
        await api.wait_for_rollout("deployment", "guestbook")
        await wait_for_replicas(url)
        elapsed_s = time.monotonic() - stopped_s
        report(f"After {elapsed_s:.0f} s, its pods have been replaced, and {REPLICAS} pods answer.")
    finally:
        await asyncio.to_thread(node_faults.heal, spec, [node])
    await api.wait_for_node(node, is_ready=True)
    report(f"`pybernetes node heal` has booted {node}, and it is Ready again.")


async def manifest_text(spec: ClusterSpec | None) -> str:
    """Return the guestbook's manifests. On a local cluster, their image needs no pull."""
    text = MANIFEST.read_text()
    if spec is None or spec.machine:
        return text
    if spec.runtime == "process" and spec.images == "never":
        print("The pods run this machine's python3, because the cluster has --images never.")
        return text
    print("So that the demo needs no registry, it builds an image from this machine's Python.")
    return text.replace(PUBLIC_IMAGE, await asyncio.to_thread(build_image, spec.data_dir))


async def run_steps(
    api: Api, diagnosis: Diagnosis, spec: ClusterSpec | None, restriction: Restriction | None
) -> None:
    """Run the demo. `restriction` says why this host cannot mount volumes; None if it can."""
    if spec and spec.runtime == "fake":
        raise DemoError("the runtime `fake` starts no programs; choose another with --runtime")
    manifests = list(yaml.safe_load_all(await manifest_text(spec)))
    if restriction:
        manifests = [without_volumes(manifest) for manifest in manifests]
    await replace_stuck_pods(api)
    url = await diagnosis.watch(deploy(api, manifests))
    pod = await show_load_balancing(url)
    await diagnosis.watch(delete_web_pod(api, url, pod))
    await release_broken_version(api, url, manifests[-1])
    await show_store_failover(api, url, spec)
    await diagnosis.watch(delete_database_pod(api, url, restriction))
    await show_power_cut(api, url, spec)
    print(f"\nThe guestbook stays at {url}/ ; `make down` stops the cluster.")
    if urls := await api.ingress_urls():
        print("Open it in a browser, through its Ingress:", " or ".join(urls))


def first_error(error: Exception) -> Exception:
    """Return the error itself, or the first in a group of errors."""
    return first_error(error.exceptions[0]) if isinstance(error, ExceptionGroup) else error


async def main(kubeconfig: Path, restriction: Restriction | None) -> str:
    """Run the demo; return why it failed, or an empty string."""
    diagnosis = None
    deadline = asyncio.timeout(TIMEOUT_S)
    try:
        spec = local_cluster(kubeconfig)
        async with Api(kubeconfig) as api, deadline:
            diagnosis = Diagnosis(kubeconfig, spec)
            await run_steps(api, diagnosis, spec, restriction)
        return ""
    except* EXPECTED_ERRORS as errors:
        error = first_error(errors)
    if isinstance(error, Stuck):
        return f"this step cannot finish.\n\n{error}"
    cause = f"it did not finish within {TIMEOUT_S} s" if deadline.expired() else str(error)
    explanation = await diagnosis.explain() if diagnosis else ""
    return f"{cause}\n\n{explanation}".rstrip()


if __name__ == "__main__":
    default = Path.home() / ".pybernetes" / "kubeconfig"
    kubeconfig_path = sys.argv[1] if len(sys.argv) > 1 else os.environ.get("KUBECONFIG", default)
    host_restriction = None if is_traced() else namespace_restriction()
    try:
        failure = asyncio.run(main(Path(kubeconfig_path), host_restriction))
    except KeyboardInterrupt:
        failure = "it was interrupted"
    if failure:
        sys.exit(f"\nThe demo has stopped: {failure}")
