from contextlib import nullcontext
from pathlib import Path

import pytest

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.engine.core import mirrors, references
from pybernetes.engine.core.logins import Login
from pybernetes.engine.images import docker_login
from pybernetes.operations.kind import containerd
from pybernetes.services.nodeagent.runtime.choice import RuntimeChoice, record_runtime

HEADER = '[plugins."io.containerd.grpc.v1.cri".registry]\n'


@pytest.mark.parametrize(
    ("endpoint", "api_root"),
    [
        ("https://m.test", "/v2"),
        ("m.test/v2/", "/v2"),
        ("https://m.test/v2/hub", "/v2/hub"),
        ("https://m.test/api/hub/v2", "/api/hub/v2"),
        ("https://m.test/api/hub", "/api/hub"),
    ],
)
def test_an_endpoints_path_is_the_api_root_as_in_containerd(endpoint, api_root) -> None:
    registries = containerd.parse([f'{HEADER}mirrors."*".endpoint = ["{endpoint}"]'])
    (value,) = registries.mirrors
    assert mirrors.parse(value.removeprefix("*=")).api_root == api_root
    assert registries.unsupported == []


def test_an_invalid_endpoint_is_named_without_its_password() -> None:
    with pytest.raises(ValueError, match="^the mirror m.test: the scheme must be http or https$"):
        containerd.parse([f'{HEADER}mirrors.a.endpoint = ["ftp://jo:secret@m.test"]'])


def test_a_login_in_an_endpoint_is_kept_out_of_the_mirrors_address() -> None:
    registries = containerd.parse([f'{HEADER}mirrors.a.endpoint = ["https://jo:1?#@m.test/v2/x"]'])
    assert registries.mirrors == ["a=m.test/v2/x"]
    assert registries.auths == {"m.test": {"username": "jo", "password": "1?#"}}


def test_logins_are_saved_in_a_private_file(tmp_path: Path) -> None:
    patch = f"""{HEADER}
    configs."m.test:5000".auth = {{username = "jo", password = "secret", email = "jo@m.test"}}
    configs."registry-1.docker.io".auth.auth = "YW5uOmh1Yg=="
    """
    path = Path(containerd.save_logins([patch], tmp_path)["docker_login"])
    assert path.stat().st_mode & 0o777 == 0o600
    saved = docker_login.read(path)
    for image, user, password in (("m.test:5000/app", "jo", "secret"), ("app", "ann", "hub")):
        logins = saved.logins_for(references.parse(image))
        assert logins == (Login(user, password, is_of_node=True),)
    assert containerd.parse([patch]).unsupported == []
    assert containerd.save_logins([HEADER], tmp_path) == {}


@pytest.mark.parametrize(
    ("runtime", "chosen", "settings", "is_refused"),
    [
        ("auto", "docker", ["docker.io=m.test"], True),
        ("cri", "process", ["docker.io=m.test"], True),
        ("auto", "process", ["docker.io=m.test"], False),
        ("process", "docker", ["docker.io=m.test"], False),
        ("docker", "docker", [], False),
    ],
)
def test_mirrors_are_refused_if_an_engine_pulls(tmp_path, runtime, chosen, settings, is_refused):
    spec = ClusterSpec(tmp_path, runtime=runtime, kind_nodes=[{"registries": [settings, []]}])
    record_runtime(spec.image_store, RuntimeChoice(chosen, ""))
    with pytest.raises(ClusterError, match="Remove mirrors") if is_refused else nullcontext():
        containerd.check_runtime(spec)
