"""What a node does if its host or its runtime lacks a feature."""

import errno
from dataclasses import replace

import pytest

from pybernetes.component.rpc.server import RpcServer
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.linux import mounting
from pybernetes.linux.files import short_path
from pybernetes.rpc.cri import v1_pb2 as pb
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.pods.environment import ConfigError
from pybernetes.services.nodeagent.core.pods.security import Security
from pybernetes.services.nodeagent.core.volumes.mounts import Mount
from pybernetes.services.nodeagent.runtime import refusals
from pybernetes.services.nodeagent.runtime.cri.client import CriClient
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig, StartError
from pybernetes.services.nodeagent.volumes import files


def test_a_host_without_apparmor_runs_only_unconfined_containers(tmp_path, monkeypatch):
    monkeypatch.setattr(refusals, "APPARMOR", tmp_path / "missing")
    plain = ContainerConfig(name="main", attempt=0, image="app")
    refusals.refuse_apparmor(replace(plain, security=Security(apparmor="Unconfined")))
    with pytest.raises(StartError, match="AppArmor is not enabled on the host"):
        refusals.refuse_apparmor(replace(plain, security=Security(apparmor="RuntimeDefault")))


@pytest.mark.needs("root")
def test_an_old_kernel_refuses_recursive_read_only_unless_it_is_if_possible(tmp_path, monkeypatch):
    pod_dir = files.root_of(tmp_path, "u")
    volume = pod_dir / "v"
    volume.mkdir(parents=True)

    def unsupported(_path):
        raise OSError(errno.ENOSYS, "no mount_setattr")

    def bind(*, if_possible):
        mount = Mount(
            "v", "/v", "", read_only=True, recursive_read_only=True, if_possible=if_possible
        )
        return files.bind(pod_dir, "main", [mount], {"v": volume}, owners=REAL_OWNERS)

    monkeypatch.setattr(mounting, "make_read_only", unsupported)
    try:
        with pytest.raises(ConfigError, match="but it is not supported by the runtime"):
            bind(if_possible=False)
        assert [each.read_only for each in bind(if_possible=True)] == [True]
    finally:
        files.remove(pod_dir)


@pytest.mark.parametrize(
    ("runtime_config", "has_systemd"),
    [('{"SystemdCgroup":true}', True), ('{"SystemdCgroup":false}', False)],
)
async def test_a_runtime_without_runtime_config_shows_its_cgroup_driver_in_its_status(
    tmp_path, runtime_config, has_systemd
):
    with short_path(tmp_path) as directory:
        socket = f"{directory}/cri.sock"
        server = RpcServer(f"unix:{socket}", tls=None)  # it implements no CRI method
        await server.start()
        client = CriClient(Config(cri_socket=socket))
        async with client.channel:
            found = await client.has_systemd(pb.StatusResponse(info={"config": runtime_config}))
        await server.drain(grace_s=0)
    assert found is has_systemd
