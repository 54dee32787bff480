"""Faults of a pod that a node exposes as a kubelet does, and the two that `--no-strict` hides."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from datetime import timedelta

import pytest

from pybernetes.api.core_v1 import (
    ConfigMap,
    Event,
    Node,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
)
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.clock import use_cluster_clock
from pybernetes.component.timers import MovableClock
from pybernetes.contracts import waits
from pybernetes.contracts.forgiven import FORGIVEN
from pybernetes.operations.images.loading import load_image
from pybernetes.services.nodeagent.pods import worker
from tests.support import pod_bench
from tests.support.builders import pod_tree
from tests.support.image_layers import Entry, busybox, folder, image, layer
from tests.support.object_store import ObjectRef
from tests.support.waiting import eventually

from .test_image_load import docker_archive

pytestmark = [pytest.mark.needs("root", "busybox")]

BOX = "localhost:1/box:1"
"""A loaded image whose registry does not exist. It declares the VOLUME /data/db."""
IN_BOTH_MODES = pytest.mark.parametrize("strict", [True, False], ids=["default", "no-strict"])


@asynccontextmanager
async def node_with_box(tmp_path, *, strict=True):
    seed = layer(folder("data"), folder("data/db"), Entry("data/db/seed", b""))
    box = image(busybox(), seed, Env=["PATH=/bin"], Volumes={"/data/db": {}})
    spec = ClusterSpec(tmp_path / "cluster", runtime="process", images="always")
    archive = docker_archive(tmp_path / "saved", box, BOX)
    await asyncio.to_thread(load_image, spec, str(archive), "")
    flags = {"strict": strict, "images": "always", "image_dir": spec.image_store}
    async with pod_bench.running(tmp_path, "127.98", "process", **flags) as node:
        yield node


def box(script, **more):
    fields = {"image": BOX, "imagePullPolicy": "IfNotPresent"} | more
    return [pod_bench.container("main", script, **fields)]


def messages(node, name, reason):
    return [message for found, message in node.events(name) if found == reason]


async def event(node, name, reason):
    await node.watch_until(lambda: messages(node, name, reason))
    return messages(node, name, reason)[0]


@IN_BOTH_MODES
async def test_a_loaded_image_with_the_pull_policy_always(tmp_path, strict):
    async with node_with_box(tmp_path, strict=strict) as node:
        node.run("faulty", containers=box("true", imagePullPolicy="Always"))
        node.run("sound", containers=box("true"))
        await event(node, "sound", "Started")
        assert messages(node, "sound", FORGIVEN) == []
        if strict:
            await node.watch_until(
                lambda: "Error: ErrImagePull" in messages(node, "faulty", "Failed")
            )
            assert node.pod("faulty").status.phase == "Pending"
            hint = await event(node, "faulty", "LocalImageIgnored")
            assert hint.startswith(f'The node has image "{BOX}"')
            assert "IfNotPresent" in hint
            assert "another tag" in hint
        else:
            assert "Set imagePullPolicy: IfNotPresent" in await event(node, "faulty", FORGIVEN)
            assert (await node.ended("faulty")).exit_code == 0


@IN_BOTH_MODES
async def test_an_image_volume_inside_a_mounted_volume(tmp_path, strict):
    async with node_with_box(tmp_path, strict=strict) as node:
        for name, target in (("faulty", "/data"), ("sound", "/data/db")):
            node.run(
                name,
                containers=box(
                    "touch /data/db/row; test -e /data/db/seed",
                    volumeMounts=[{"name": "data", "mountPath": target}],
                    securityContext={"readOnlyRootFilesystem": True},
                ),
                volumes=[
                    {
                        "name": "data",
                        "hostPath": {"path": str(tmp_path / name), "type": "DirectoryOrCreate"},
                    }
                ],
            )
        await node.ended("sound")
        sees_the_image = (await node.ended("faulty")).exit_code == 0
        assert (tmp_path / "sound/row").exists()
        assert (sees_the_image, (tmp_path / "faulty/db/row").exists()) == (strict, not strict)
        if not strict:
            assert "Mount the volume at /data/db" in await event(node, "faulty", FORGIVEN)
        await event(node, "sound", "Started")
        assert messages(node, "sound", FORGIVEN) == []


async def test_a_capability_with_the_prefix_cap(tmp_path):
    async with node_with_box(tmp_path) as node:
        for name, added in (("faulty", "CAP_CHOWN"), ("sound", "CHOWN")):
            context = {"capabilities": {"drop": ["ALL"], "add": [added]}}
            node.run(name, containers=box("chown 7 /data/db/seed", securityContext=context))
        assert (await node.ended("sound")).exit_code == 0
        assert (await node.ended("faulty")).exit_code == 1


async def test_a_relative_working_directory(tmp_path):
    async with node_with_box(tmp_path) as node:
        node.run("faulty", containers=box("test -d db", workingDir="data"))
        assert "must be an absolute path" in await event(node, "faulty", "Failed")


async def test_a_pv_of_another_node(tmp_path):
    elsewhere = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["other"]}
    pv_spec = {
        "claimRef": {"namespace": "default", "name": "data", "uid": "claim"},
        "hostPath": {"path": str(tmp_path / "disk"), "type": "DirectoryOrCreate"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [elsewhere]}]}},
    }
    claim = {
        "metadata": {"name": "data", "namespace": "default", "uid": "claim"},
        "spec": {"volumeName": "disk"},
        "status": {"phase": "Bound"},
    }
    async with node_with_box(tmp_path) as node:
        node.api.put(PersistentVolume, {"metadata": {"name": "disk"}, "spec": pv_spec})
        node.api.put(PersistentVolumeClaim, claim)
        node.run(
            "faulty",
            containers=box("true", volumeMounts=[{"name": "data", "mountPath": "/mnt"}]),
            volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        )
        assert "NodeAffinity check failed" in await event(node, "faulty", "FailedMount")


async def test_a_node_grants_the_group_in_a_pvs_annotation(tmp_path):
    pv = {
        "metadata": {"name": "disk", "annotations": {"pv.beta.kubernetes.io/gid": "1234"}},
        "spec": {
            "claimRef": {"namespace": "default", "name": "data", "uid": "claim"},
            "hostPath": {"path": str(tmp_path / "disk"), "type": "DirectoryOrCreate"},
        },
    }
    claim = {
        "metadata": {"name": "data", "namespace": "default", "uid": "claim"},
        "spec": {"volumeName": "disk"},
        "status": {"phase": "Bound"},
    }
    async with node_with_box(tmp_path) as node:
        node.api.put(PersistentVolume, pv)
        node.api.put(PersistentVolumeClaim, claim)
        mounts = [{"name": "data", "mountPath": "/mnt"}]
        node.run(
            "member",
            containers=box("id -G | grep -w 1234", volumeMounts=mounts),
            volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        )
        assert (await node.ended("member")).exit_code == 0


async def test_a_pod_that_a_scheduler_has_bound_to_the_wrong_node(tmp_path):
    async with node_with_box(tmp_path) as node:
        name = node.config.node_name
        taints = {"spec": {"taints": [{"key": "ill", "effect": "NoExecute"}]}}
        node.api.store.patch(ObjectRef("", "nodes", "", name), taints, "merge", "")
        assert node.api.list(Node)[0].spec.taints
        node.run("tainted", containers=box("true"))
        node.run("sound", containers=box("true"), tolerations=[{"operator": "Exists"}])
        selective = pod_tree(
            "selective",
            node=name,
            containers=box("true"),
            restartPolicy="Never",
            nodeSelector={"disk": "ssd"},
        )
        selective["status"] = {"conditions": [{"type": "PodScheduled", "status": "True"}]}
        node.api.put(Pod, selective)

        def outcomes():
            return {
                pod.metadata.name: pod.status.reason or pod.status.phase
                for pod in node.api.list(Pod)
                if pod.status.phase in ("Succeeded", "Failed")
            }

        await node.watch_until(lambda: len(outcomes()) == 3)
        assert outcomes() == {
            "sound": "Succeeded",
            "tainted": "TaintToleration",
            "selective": "NodeAffinity",
        }


async def test_a_pull_back_off_ends_when_the_image_is_loaded(tmp_path, monkeypatch):
    monkeypatch.setattr(worker, "IMAGE_LOOKUP_S", 0.05)
    monkeypatch.setattr(waits, "KUBERNETES", replace(waits.KUBERNETES, pull_retry_initial_s=300))
    late = "localhost:1/late:1"
    async with node_with_box(tmp_path) as node:
        node.run("late", containers=box("true", image=late))
        await node.watch_until(lambda: "Error: ErrImagePull" in messages(node, "late", "Failed"))
        spec = ClusterSpec(tmp_path / "cluster", runtime="process")
        archive = docker_archive(tmp_path / "late", image(busybox(), Env=["PATH=/bin"]), late)
        await asyncio.to_thread(load_image, spec, str(archive), "")
        assert (await node.ended("late")).exit_code == 0


async def test_a_node_waits_for_a_kubelets_sync_and_pull_back_off(tmp_path):
    clock = MovableClock()
    use_cluster_clock(clock)

    def put_settings(name, colour):
        metadata = {"name": name, "namespace": "default"}
        node.api.put(ConfigMap, {"metadata": metadata, "data": {"colour": colour}})

    def run_with_settings(name, config_map):
        mounts = [{"name": "settings", "mountPath": "/settings"}]
        node.run(
            name,
            containers=box("sleep 1000", volumeMounts=mounts),
            volumes=[{"name": "settings", "configMap": {"name": config_map}}],
            terminationGracePeriodSeconds=0,
        )

    def colour():
        uid = node.pod("reader").metadata.uid
        return next(node.config.data_dir.glob(f"*/{uid}/**/settings/colour")).read_text()

    def pulls():
        return sum(
            found.count
            for found in node.api.list(Event)
            if (found.involved_object.name, found.reason) == ("missing", "Pulling")
        )

    async with node_with_box(tmp_path) as node:
        put_settings("settings", "blue")
        run_with_settings("reader", "settings")
        node.run("missing", containers=box("true", image="localhost:1/missing:1"))
        await node.watch_until(lambda: node.pod("reader").status.phase == "Running" and pulls())
        await event(node, "missing", "Failed")
        # A pod that waits for its ConfigMap still starts as soon as that exists.
        run_with_settings("late", "late")
        await event(node, "late", "FailedMount")
        put_settings("settings", "green")
        clock.advance(timedelta(seconds=2))
        put_settings("late", "red")
        await node.watch_until(lambda: node.pod("late").status.phase == "Running")
        assert (colour(), pulls()) == ("blue", 1)
        clock.advance(timedelta(seconds=90))
        await eventually(lambda: (colour(), pulls()) == ("green", 2))
