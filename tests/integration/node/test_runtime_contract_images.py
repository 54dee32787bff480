"""The image contract of every runtime: pulling, applying the image config, events and errors."""

import json
import uuid
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from pybernetes.engine.core.logins import Login
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig, StartError
from tests.support.image_layers import Entry, busybox, folder, image, layer
from tests.support.image_registry import ImageRegistry
from tests.support.requirements import require_runtime
from tests.support.runtime_bench import Bench, running

pytestmark = pytest.mark.needs("busybox")

PASSWD = b"root:x:0:0:root:/root:/bin/sh\nweb:x:7:8:web:/srv:/bin/sh\n"


@pytest.fixture
def registry() -> Iterator[ImageRegistry]:
    with ImageRegistry() as server:
        server.logins = {"ann:secret"}
        server.uses_token_auth = True
        yield server


@pytest.fixture
def name(registry: ImageRegistry) -> str:
    """The name of a unique image that no runtime has cached."""
    built_image = image(
        busybox(),
        layer(folder("etc"), Entry("etc/passwd", PASSWD), folder("data", 0o700)),
        Entrypoint=["sh", "-c"],
        Cmd=["echo $MARK $(id -u) $PWD; echo x > /data/new; cat /data/new"],
        Env=["PATH=/bin", f"MARK={uuid.uuid4().hex}"],
        User="web",
        WorkingDir="/work",
        Volumes={"/data": {}},
    )
    return registry.add(f"team/{uuid.uuid4().hex}:1", built_image)


@pytest.fixture(
    params=["process", "plain", pytest.param("docker", marks=pytest.mark.docker), "cri"]
)
async def bench(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Bench]:
    require_runtime(request.param)
    socket = request.getfixturevalue("containerd") if request.param == "cri" else ""
    login = tmp_path / "config.json"
    login.write_text("{}")
    async with running(request.param, tmp_path, socket, "always", login) as test_bench:
        yield test_bench


async def test_image_is_pulled_and_its_config_is_applied(
    bench: Bench, registry: ImageRegistry, name: str
) -> None:
    events: list[tuple[str, str]] = []

    async def start(attempt: int, **more: Any) -> list[str]:
        config = ContainerConfig(name="main", attempt=attempt, image=name, **more)
        events.clear()
        await bench.runtime.start_container(
            bench.uid, config, lambda reason, text: events.append((reason, text))
        )
        lines = bench.runtime.logs(bench.uid, "main", attempt, follow=True)
        return [line.text.decode().strip() async for line in lines]

    await bench.sandbox()
    with pytest.raises(StartError) as denied:
        await start(0)
    assert denied.value.reason == "ErrImagePull"
    assert [reason for reason, _ in events] == ["Pulling", "Failed"]
    logins = {registry.host: (Login("ann", "guess"), Login("ann", "secret"))}
    first = (await start(1, logins=logins, user=0))[0].split()
    assert first[1:] == ["0", "/work"]
    assert [reason for reason, _ in events] == ["Pulling", "Pulled"]
    assert events[1][1].startswith(f'Successfully pulled image "{name}" in ')
    assert (await start(2, logins=logins, args=["echo $MARK $(id -u)"]))[0].split() == [
        first[0],
        "7",
    ]
    assert [reason for reason, _ in events] == ["Pulled"]
    output = await start(3, logins=logins, command=["echo", "own"], pull_policy="Never")
    assert output == ["own"]
    run = (await bench.until_ended()).newest("main")
    assert run is not None
    assert run.image.endswith(name)
    (pulled_image,) = [each for each in await bench.runtime.images() if name in each.names]
    await bench.runtime.remove_sandbox(bench.uid)
    await bench.runtime.remove_image(pulled_image.id)
    assert pulled_image.id not in [each.id for each in await bench.runtime.images()]


async def test_always_asks_the_registry_even_for_a_digest_and_docker_login_serves_all_pods(
    bench: Bench, registry: ImageRegistry, name: str, tmp_path: Path
) -> None:
    digest = registry.tags[name.partition("/")[2]]
    pinned = f"{name.removesuffix(':1')}@{digest}"
    attempts = iter(range(9))
    secret = {registry.host: (Login("ann", "secret"),)}

    async def sends_requests(image: str, **more: Any) -> bool:
        registry.requests.clear()
        config = ContainerConfig(
            name="main", attempt=next(attempts), image=image, pull_policy="Always", **more
        )
        await bench.runtime.start_container(bench.uid, config)
        await bench.until_ended()
        return bool(registry.requests)

    await bench.sandbox()
    assert await sends_requests(pinned, logins=secret)
    if bench.kind != "docker":  # which has cached the manifest, and checks no credentials
        assert await sends_requests(pinned, logins=secret)
        with pytest.raises(StartError) as denied:
            await sends_requests(pinned)
        assert denied.value.reason == "ErrImagePull"
    registry.logins = {"an-identity-token"}
    auths = {registry.host: {"identitytoken": "an-identity-token"}}
    (tmp_path / "config.json").write_text(json.dumps({"auths": auths}))
    assert await sends_requests(name)
    registry.rate_limited = lambda each: "/manifests/" in each.path
    with pytest.raises(StartError, match="toomanyrequests|Too Many Requests"):
        await sends_requests(name)


@pytest.mark.parametrize(
    ("image", "policy", "reason", "message"),
    [
        ("Not/A:name:at:all", "IfNotPresent", "InvalidImageName", "invalid reference format"),
        ("team/none:1", "Never", "ErrImageNeverPull", "is not present with pull policy of Never"),
        ("team/none:1", "IfNotPresent", "ErrImagePull", "manifest unknown|not found"),
    ],
)
async def test_unavailable_image_reports_the_reason(
    bench: Bench, registry: ImageRegistry, image: str, policy: str, reason: str, message: str
) -> None:
    registry.logins = set()
    reference = f"{registry.host}/{image}" if image.islower() else image
    config = ContainerConfig(name="main", attempt=0, image=reference, pull_policy=policy)
    await bench.sandbox()
    with pytest.raises(StartError, match=message) as error:
        await bench.runtime.start_container(bench.uid, config)
    assert error.value.reason == reason


async def test_a_user_needs_no_access_to_its_working_directory(
    bench: Bench, registry: ImageRegistry
) -> None:
    registry.logins = set()
    registry.uses_token_auth = False
    built = image(busybox(), layer(folder("private", 0o700)), User="7", WorkingDir="/private")
    name = registry.add(f"team/{uuid.uuid4().hex}:1", built)
    await bench.sandbox()
    config = ContainerConfig(name="main", attempt=0, image=name, command=["/bin/sh", "-c", "pwd"])
    await bench.runtime.start_container(bench.uid, config)
    lines = bench.runtime.logs(bench.uid, "main", 0, follow=True)
    assert [line.text async for line in lines] == [b"/private\n"]


async def test_the_group_in_an_images_user_is_ignored(
    bench: Bench, registry: ImageRegistry
) -> None:
    registry.logins = set()
    registry.uses_token_auth = False
    built = image(busybox(), layer(folder("etc"), Entry("etc/passwd", PASSWD)), User="7:57")
    name = registry.add(f"team/{uuid.uuid4().hex}:1", built)
    await bench.sandbox()
    assert await bench.run("id -u; id -g", image=name) == ["7", "8"]
