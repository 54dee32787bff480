"""The CRI runtime against a containerd that has a third-party CNI plugin and is restarted."""

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from pybernetes.services.nodeagent.core.pods.observed import Phase
from tests.support.builders import pod_tree
from tests.support.local_cluster import LocalCluster
from tests.support.local_containerd import LocalContainerd, containers
from tests.support.requirements import require_runtime
from tests.support.runtime_bench import IMAGE, WITHIN_S, Bench, running
from tests.support.waiting import eventually

CNI_POD_IP = "10.99.0.7"
PLUGIN = f"""#!/bin/sh
cat >/dev/null
[ "$CNI_COMMAND" = ADD ] || exit 0
case "$CNI_IFNAME" in
lo) echo '{{"cniVersion": "0.3.1"}}' ;;
*) echo '{{"cniVersion": "0.3.1", "interfaces": [{{"name": "eth0", "sandbox": "x"}}],
  "ips": [{{"version": "4", "interface": 0, "address": "{CNI_POD_IP}/24"}}]}}' ;;
esac
"""


@pytest.fixture(scope="module")
def engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalContainerd]:
    """A containerd whose pod IPs are assigned by a third-party CNI plugin."""
    require_runtime("cri")
    containerd = LocalContainerd(tmp_path_factory.mktemp("containerd"))
    for name in ("other", "loopback"):
        (containerd.plugins / name).write_text(PLUGIN)
        (containerd.plugins / name).chmod(0o755)
    manifest = {"cniVersion": "0.3.1", "name": "other", "plugins": [{"type": "other"}]}
    (containerd.configurations / "00-other.conflist").write_text(json.dumps(manifest))
    with containerd:
        containerd.load_images()
        yield containerd


@pytest.fixture
async def bench(engine: LocalContainerd, tmp_path: Path) -> AsyncIterator[Bench]:
    async with running("cri", tmp_path, engine.address) as test_bench:
        yield test_bench


async def test_pod_ip_comes_from_the_cni_plugin_of_the_runtime(bench: Bench) -> None:
    await bench.sandbox(hosts=f"{bench.address}\tweb\n")
    state = await bench.runtime.inspect(bench.uid)
    assert state.sandbox is not None
    assert state.sandbox.ip == CNI_POD_IP
    assert await bench.run("cat /etc/hosts") == [f"{CNI_POD_IP}\tweb"]


@pytest.mark.invariant
async def test_containers_survive_a_containerd_restart_and_events_resume(
    bench: Bench, engine: LocalContainerd
) -> None:
    await bench.sandbox()
    await bench.start_program("for-ever")
    before = await bench.runtime.inspect(bench.uid)
    follower = asyncio.create_task(bench.runtime.run_events())
    try:
        async with asyncio.timeout(WITHIN_S):
            engine.stop()
            await eventually(lambda: bench.runtime.fault != "")
            engine.start()
            await eventually(lambda: bench.runtime.fault == "")
            assert await bench.runtime.inspect(bench.uid) == before
            await bench.runtime.stop_container(bench.uid, "main", 0)
            bench.changed.clear()
            await bench.changed.wait()
    finally:
        follower.cancel()
        with suppress(asyncio.CancelledError):
            await follower
    run = (await bench.runtime.inspect(bench.uid)).newest("main")
    assert run is not None
    assert run.phase is Phase.EXITED


@pytest.mark.parametrize("cni", ["ours", pytest.param("other", marks=pytest.mark.long)])
def test_cluster_runs_on_containerd(cni, request, kubectl: None, tmp_path: Path) -> None:
    get = request.getfixturevalue
    containerd = get("containerd") if cni == "ours" else get("engine").address
    cluster = LocalCluster(tmp_path / "cluster", runtime="cri")
    cluster.up(f"--cri-socket={containerd}")
    try:
        command = ["sh", "-c", "echo hello; trap exit TERM; sleep 1000 & wait"]
        pod = pod_tree("web", containers=[{"name": "main", "image": IMAGE, "command": command}])
        cluster.kubectl("create", "-f", "-", stdin=json.dumps(pod))
        cluster.kubectl("wait", "--for=condition=Ready", "pod/web", "--timeout=60s")
        assert cluster.kubectl("logs", "web") == "hello\n"
        [log_file] = (tmp_path / "cluster/nodes/node-1/log/containers").glob(
            "web_default_main-*.log"
        )
        assert log_file.read_text().endswith(" stdout F hello\n")
        assert cluster.kubectl("exec", "web", "--", "sh", "-c", "echo $HOSTNAME") == "web\n"
        version = "jsonpath={.items[0].status.nodeInfo.containerRuntimeVersion}"
        assert cluster.kubectl("get", "nodes", "-o", version).startswith("containerd://")
    finally:
        cluster.down(purge=True)
    assert containers(containerd, "node-1") == []
