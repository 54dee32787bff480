"""The image contract of every runtime: pulling, applying the image config, events and errors."""

import uuid
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from pybernetes.services.nodeagent.core.images.pull_credentials import Login
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig, StartError
from tests.support.image_layers import Entry, busybox, folder, image, layer
from tests.support.image_registry import ImageRegistry
from tests.support.requirements import require_runtime
from tests.support.runtime_bench import Bench, running

pytestmark = pytest.mark.needs("busybox")

PASSWD = b"root:x:0:0:root:/root:/bin/sh\nweb:x:7:8:web:/srv:/bin/sh\n"


@pytest.fixture
def registry() -> Iterator[ImageRegistry]:
    with ImageRegistry() as made:
        made.logins, made.uses_token_auth = {"ann:secret"}, True
        yield made


@pytest.fixture
def name(registry: ImageRegistry) -> str:
    """The name of a unique image that no runtime has cached."""
    made = image(
        busybox(),
        layer(folder("etc"), Entry("etc/passwd", PASSWD), folder("data", 0o700)),
        Entrypoint=["sh", "-c"],
        Cmd=["echo $MARK $(id -u) $PWD; echo x > /data/new; cat /data/new"],
        Env=["PATH=/bin", f"MARK={uuid.uuid4().hex}"],
        User="web",
        WorkingDir="/work",
        Volumes={"/data": {}},
    )
    return registry.add(f"team/{uuid.uuid4().hex}:1", made)


@pytest.fixture(params=["process", "plain", "docker", "cri"])
async def bench(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Bench]:
    require_runtime(request.param)
    socket = request.getfixturevalue("containerd") if request.param == "cri" else ""
    async with running(request.param, tmp_path, socket, images="always") as made:
        yield made


async def test_a_container_runs_as_its_image_says(
    bench: Bench, registry: ImageRegistry, name: str
) -> None:
    told: list[tuple[str, str]] = []

    async def start(attempt: int, **more: Any) -> list[str]:
        config = ContainerConfig(name="main", attempt=attempt, image=name, **more)
        told.clear()
        await bench.runtime.start_container(
            bench.uid, config, lambda reason, text: told.append((reason, text))
        )
        lines = bench.runtime.logs(bench.uid, "main", attempt, follow=True)
        return [line.text.decode().strip() async for line in lines]

    await bench.sandbox()
    with pytest.raises(StartError) as denied:
        await start(0)
    assert denied.value.reason == "ErrImagePull"
    assert [reason for reason, _ in told] == ["Pulling", "Failed"]
    logins = {registry.host: (Login("ann", "guess"), Login("ann", "secret"))}
    first = (await start(1, logins=logins, user=0))[0].split()
    assert first[1:] == ["0", "/work"]
    assert [reason for reason, _ in told] == ["Pulling", "Pulled"]
    assert told[1][1].startswith(f'Successfully pulled image "{name}" in ')
    assert (await start(2, logins=logins, args=["echo $MARK $(id -u)"]))[0].split() == [
        first[0],
        "7",
    ]
    assert [reason for reason, _ in told] == ["Pulled"]
    own = await start(3, logins=logins, command=["echo", "own"], pull_policy="Never")
    assert own == ["own"]
    run = (await bench.until_ended()).newest("main")
    assert run is not None
    assert run.image.endswith(name)
    (found,) = [each for each in await bench.runtime.images() if name in each.names]
    await bench.runtime.remove_sandbox(bench.uid)
    await bench.runtime.remove_image(found.id)
    assert found.id not in [each.id for each in await bench.runtime.images()]


@pytest.mark.parametrize(
    ("image", "policy", "reason", "why"),
    [
        ("Not/A:name:at:all", "IfNotPresent", "InvalidImageName", "invalid reference format"),
        ("team/none:1", "Never", "ErrImageNeverPull", "is not present with pull policy of Never"),
        ("team/none:1", "IfNotPresent", "ErrImagePull", "manifest unknown|not found"),
    ],
)
async def test_an_image_that_cannot_be_had_says_why(
    bench: Bench, registry: ImageRegistry, image: str, policy: str, reason: str, why: str
) -> None:
    registry.logins = set()
    wanted = f"{registry.host}/{image}" if image.islower() else image
    config = ContainerConfig(name="main", attempt=0, image=wanted, pull_policy=policy)
    await bench.sandbox()
    with pytest.raises(StartError, match=why) as error:
        await bench.runtime.start_container(bench.uid, config)
    assert error.value.reason == reason
