"""The volume mounts of a container."""

import pytest

from pybernetes.api.core_v1 import Container, VolumeMount
from pybernetes.services.nodeagent.core.pods.environment import ConfigError
from pybernetes.services.nodeagent.core.volumes.mounts import Mount, mounts, without_recursion


def mount(mode: str) -> Mount:
    asked = VolumeMount(name="v", mount_path="/v", read_only=True, recursive_read_only=mode)
    [resolved] = mounts(Container(volume_mounts=(asked,)), {})
    return resolved


def test_runtime_without_recursive_read_only_refuses_only_enabled() -> None:
    for mode in ("Disabled", "IfPossible"):
        plain = without_recursion(mount(mode))
        assert (plain.read_only, plain.recursive_read_only) == (True, False)
    text = 'volume "v" requested recursive read-only mode, but it is not supported by the runtime'
    with pytest.raises(ConfigError, match=text):
        without_recursion(mount("Enabled"))
