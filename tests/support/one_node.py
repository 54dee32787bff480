"""A node without an agent: runs pod actions, and finds resources that pods leak on the host."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import msgspec

from pybernetes.api.core_v1 import Node, Pod, Service
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.engine.shim.protocol import SERVE
from pybernetes.linux import mounting
from pybernetes.linux.netlink import Netlink
from pybernetes.machinery.resource import Json
from pybernetes.services.nodeagent.cgroups.pods import open_groups
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.node.settings import Settings
from pybernetes.services.nodeagent.devices.pods import PodDevices
from pybernetes.services.nodeagent.host.machine import allocatable_of
from pybernetes.services.nodeagent.pods.actions import PodActions
from pybernetes.services.nodeagent.pods.addresses import AddressPool
from pybernetes.services.nodeagent.pods.prober import Prober
from pybernetes.services.nodeagent.pods.references import ReferenceReader
from pybernetes.services.nodeagent.runtime.process.network import interface_of
from pybernetes.services.nodeagent.runtime.protocol import ContainerRuntime
from pybernetes.services.nodeagent.volumes.pods import PodVolumes
from pybernetes.services.nodeagent.volumes.sources import Sources
from pybernetes.services.nodeagent.volumes.tokens import Tokens

from . import local_containerd
from .builders import pod_tree

_ids = SystemIds()

UNUSED_APISERVER = "127.0.0.1:1"
"""An API server address that is never dialled, because these pods reference no objects."""
NAME = {"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}
VOLUMES: tuple[Json, ...] = (
    {"name": "disk", "emptyDir": {}},
    {"name": "memory", "emptyDir": {"medium": "Memory"}},
    {"name": "about", "downwardAPI": {"items": [NAME]}},
)


def config(directory: Path, network: str, runtime: str) -> Config:
    """Return the config of a node whose pods are in `network`, the first two octets of a /16."""
    return Config(
        node_name=f"node-{_ids.uid()[:6]}",
        node_ip=f"{network}.1.1",
        pod_cidr=f"{network}.1.0/24",
        cluster_cidr=f"{network}.0.0/16",
        data_dir=directory / "node",
        bridge=f"pybt{_ids.uid()[:6]}",
        runtime=runtime,
        images="never",
    )


class _ReaderWithNode(ReferenceReader):
    """A reader that makes up the Node, which no agent has registered."""

    async def node(self, name: str) -> Node:
        return msgspec.convert({"metadata": {"name": name}}, Node)


def actions(
    settings: Config, runtime: ContainerRuntime, apiserver: str = UNUSED_APISERVER
) -> PodActions:
    """Return the PodActions of a node."""
    clock = SystemClock()
    client = ObjectsClient(dial(apiserver, None), field_manager="test")
    informers = Informers(client, None)  # type: ignore[arg-type]
    recorder = EventRecorder(client, component="test", clock=clock, ids=SystemIds())
    allocatable = allocatable_of(settings, Settings())
    informers.of(Service).synced.set()  # there is no API server, and so no Service
    return PodActions(
        config=settings,
        runtime=runtime,
        prober=Prober(runtime),
        references=_ReaderWithNode(
            client, informers.of(Service), Tokens(client, clock), Sources(informers), allocatable
        ),
        volumes=PodVolumes(settings, client, runtime, recorder),
        devices=PodDevices(client, settings),
        recorder=recorder,
        addresses=AddressPool(settings.pod_cidr),
        groups=open_groups(settings, Settings()),
    )


def pod() -> Pod:
    """Return a new sleeping pod with volumes."""
    uid = _ids.uid()
    mounts = [{"name": each["name"], "mountPath": f"/{each['name']}"} for each in VOLUMES]
    container = {
        "name": "main",
        "image": "python:3.14-slim",
        "command": ["sh", "-c", "trap exit TERM; sleep 1000 & wait"],
        "volumeMounts": mounts,
    }
    tree = pod_tree(f"pod-{uid[:8]}", uid=uid, containers=[container], volumes=list(VOLUMES))
    return msgspec.convert(tree, Pod)


def leaked_resources(settings: Config) -> list[str]:
    """Return the interfaces, files, processes, containers and cgroups that pods left behind."""
    return [
        *_interfaces(settings),
        *_files(settings),
        *_processes(settings),
        *_containers(settings),
        *_cgroups(settings),
    ]


def _cgroups(settings: Config) -> list[str]:
    groups = open_groups(settings, Settings())
    leaks = [f"control group of {uid}" for uid in groups.uids()]
    groups.release()  # `open_groups` creates the root cgroup
    return leaks


def _interfaces(settings: Config) -> Iterator[str]:
    with Netlink() as kernel:  # /sys shows the network of whoever mounted it
        if kernel.index(settings.bridge) is None:
            return
    command = ("ip", "-json", "link", "show", "master", settings.bridge)
    node_interface = interface_of(f"{settings.bridge}/{settings.node_ip}")  # of its node network
    for port in filter(None, json.loads(subprocess.check_output(command))):
        if port["ifname"] != node_interface:
            yield f"interface {port['ifname']}"


def _files(settings: Config) -> Iterator[str]:
    yield from (f"mount {mounted.path}" for mounted in mounting.below(settings.data_dir))
    logs = settings.data_dir / "log"
    yield from (f"log link {each}" for each in logs.glob("*/*"))
    for top in settings.data_dir.glob("*/*"):  # in the pod, volume and Docker directories
        if top.parent == logs:
            continue
        for directory, _, files in os.walk(top):
            yield from (f"file {directory}/{file}" for file in ("", *files))


def _processes(settings: Config) -> Iterator[str]:
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            cmdline = path.read_bytes()
        except FileNotFoundError, ProcessLookupError:
            continue
        # the agent's helper, which lives as long as the agent
        is_server = b"\0%s\0" % SERVE.encode() in cmdline
        if os.fsencode(settings.data_dir / "pods") in cmdline and not is_server:
            yield f"process {cmdline.decode(errors='replace')}"


def _containers(settings: Config) -> Iterator[str]:
    if settings.runtime == "cri":
        yield from local_containerd.containers(settings.cri_socket, settings.node_name)
    if settings.runtime != "docker":
        return
    command = ["docker", "ps", "--all", "--format", "{{json .Names}}"]
    labels = {"cluster": settings.bridge, "node": settings.node_name}
    filters = [f"--filter=label=pybernetes.{name}={value}" for name, value in labels.items()]
    result = subprocess.run([*command, *filters], capture_output=True, check=True)
    yield from (f"container {json.loads(line)}" for line in result.stdout.splitlines())
