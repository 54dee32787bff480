"""The node's logins from Docker's config.json and credential helpers."""

import asyncio
import base64
import json
import os
from contextlib import ExitStack

import pytest

from pybernetes.engine.core.references import parse
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.images import docker_login
from pybernetes.engine.images.docker_login import DockerLogin
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.runtime.process.images import LocalImages
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig, StartError
from tests.support.image_layers import image
from tests.support.image_registry import ImageRegistry

SECRET = "hunter2"
HUB = "https://index.docker.io/v1/"
ECHO_SERVER = f"""printf '{{"Username": "%s", "Secret": "{SECRET}"}}' "$(cat)" """


def auth(text):
    return {"auth": base64.b64encode(text.encode()).decode()}


@pytest.fixture
def configure(tmp_path, monkeypatch):
    """A function that writes config.json and the helper `test`, and returns the file's path."""
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")

    def write(config, script=ECHO_SERVER):
        helper = tmp_path / "docker-credential-test"
        path = tmp_path / "config.json"
        helper.write_text(f"#!/bin/sh\n{script}\n")
        helper.chmod(0o755)
        path.write_bytes(config if isinstance(config, bytes) else json.dumps(config).encode())
        return path

    return write


async def find(path, name="nginx"):
    logins, error = await DockerLogin(path).find(parse(name))
    assert SECRET not in f"{logins} {error}"
    return error or [(each.user, each.password, each.token) for each in logins]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("config", "name", "expected"),
    [
        (b" \n", "nginx", []),
        ({"auths": None, "credHelpers": None}, "nginx", []),
        ({"auths": {HUB: auth("ann:a:b")}}, "nginx", [("ann", "a:b", "")]),
        ({"auths": {HUB: auth("ann:b")}}, "r.io/app", []),
        ({"auths": {"https://r.io": auth("ann:b")}}, "r.io/app", [("ann", "b", "")]),
        ({"auths": {"r.io": auth("ann:b")}}, "r.io:5000/app", []),
        ({"auths": {"r.io": {**auth("0:"), "identitytoken": "t"}}}, "r.io/app", [("0", "", "t")]),
        ({"auths": {HUB: {}}, "credsStore": "test"}, "nginx", [(HUB, SECRET, "")]),
        ({"credsStore": "gone", "credHelpers": {"r.io": "test"}}, "r.io/a", [("r.io", SECRET, "")]),
        ({"credsStore": "gone", "credHelpers": {HUB: ""}}, "nginx", []),
        ({"credHelpers": {"r.io": "gone"}}, "nginx", []),
        ('{"CredsStore": "test"}'.encode("utf-16"), "nginx", [(HUB, SECRET, "")]),
    ],
)
async def test_the_login_for_the_images_registry_is_chosen(configure, config, name, expected):
    assert await find(configure(config), name) == expected


async def test_a_helper_may_have_an_identity_token_or_no_login(configure):
    config = {"credsStore": "test", "auths": {HUB: auth("ann:b")}}
    token = """echo '{"Username": "<token>", "Secret": "t"}'"""
    assert await find(configure(config, token)) == [("", "", "t")]
    missing = "echo credentials not found in native keychain; exit 1"
    assert await find(configure(config, missing)) == [("ann", "b", "")]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("config", "script", "message"),
    [
        ({"credsStore": "gone"}, "", "docker-credential-gone is not on the node agent's PATH"),
        ({"credsStore": "test"}, f"{ECHO_SERVER}; echo {SECRET} >&2; exit 3", "exited with code 3"),
        ({"credsStore": "test"}, f"echo {SECRET}", "invalid response: invalid JSON"),
        ({"credsStore": "test"}, """echo '{"Secret": 1}'""", "is not a string"),
        ({"credsStore": "test"}, f"yes {SECRET}", "longer than"),
        ({"credsStore": "../test"}, "", "is not the name of a credential helper"),
        ({"auths": {HUB: auth(SECRET)}}, "", "has no user:password"),
        ({"auths": {HUB: SECRET}}, "", "is not a JSON object"),
        (f'{{"auths": {SECRET}'.encode(), "", "config.json: invalid JSON"),
        ([], "", "the file is not a JSON object"),
    ],
)
async def test_errors_name_the_cause_and_no_secret(configure, config, script, message):
    assert message in await find(configure(config, script))


async def test_a_hanging_helper_is_given_up(configure, monkeypatch):
    monkeypatch.setattr(docker_login, "HELPER_TIMEOUT_S", 0.05)
    assert "did not finish in 0.05 s" in await find(configure({"credsStore": "test"}, "sleep 600"))


async def test_concurrent_pulls_share_one_run_of_a_helper_and_later_ones_do_not(configure):
    script = """echo '{"Username": "ann", "Secret": "'$$'"}'"""
    login = DockerLogin(configure({"credsStore": "test"}, script))
    name = parse("nginx")
    [together] = set(await asyncio.gather(*(login.find(name) for _ in range(5))))
    assert await login.find(name) != together


async def test_a_missing_helper_and_a_broken_store_are_reported_in_events(configure, tmp_path):
    config = Config(data_dir=tmp_path, docker_login=configure({"credsStore": "gone"}))
    events = {}
    (tmp_path / "images/layers").mkdir(parents=True)
    (tmp_path / "images/making").touch()
    with ImageRegistry() as registry, ExitStack() as locks:
        container = ContainerConfig(name="main", attempt=0, image=registry.add("app:1", image()))
        with pytest.raises(StartError) as error:
            await LocalImages(config, REAL_OWNERS).root_of(container, locks, events.__setitem__)
    assert error.value.reason == "ErrImagePull"
    assert "docker-credential-gone is not on" in events["FailedToRetrieveDockerLogin"]
    assert "cannot store the image: [Errno 17]" in events["Failed"]
