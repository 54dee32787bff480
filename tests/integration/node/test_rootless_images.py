"""Rootless image support: a single mapped UID is enough for most images."""

import json
import os
import subprocess
import sys

import pytest

from .test_rootless_runtime import as_non_root

SCRIPT = """
import asyncio, json, pathlib, tempfile
from dataclasses import replace
from pybernetes.component.clock import SystemClock
from pybernetes.services.nodeagent.runtime.process.runtime import ProcessRuntime
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig, SandboxConfig
from tests.support import one_node
from tests.support.image_layers import Entry, busybox, folder, image, layer
from tests.support.image_registry import ImageRegistry

BASE = layer(folder("closed", 0o500), Entry("closed/old", owner=7), folder("full"), Entry("full/a"))
OVER = layer(folder("./", 0o555), Entry("closed/.wh.old"), Entry("closed/new", owner=8),
             Entry("full/.wh..wh..opq"))
COMMAND = "id -u; ls /closed; ls /full; echo x > /made; cat /made"

async def main(directory, registry):
    made = image(busybox(), BASE, OVER, Env=["PATH=/bin"], Cmd=["sh", "-c", COMMAND], User="1000")
    settings = replace(one_node.config(directory, "127.202", "process"), images="always")
    runtime = ProcessRuntime(settings, SystemClock())
    ended = asyncio.Event()
    await runtime.start(lambda _uid: ended.set())
    sandbox = SandboxConfig(uid="uid", name="pod", namespace="ns", hostname="pod", ip="127.202.1.2")
    await runtime.create_sandbox(sandbox)
    config = ContainerConfig(name="main", attempt=0, image=registry.add("app:1", made))
    await runtime.start_container("uid", config)
    await ended.wait()
    output = [each.text.decode() async for each in runtime.logs("uid", "main", 0, follow=True)]
    await runtime.remove_sandbox("uid")
    for each in await runtime.images():
        await runtime.remove_image(each.id)
    print(json.dumps([output, len(list(runtime.image_folder.glob("layers/*")))]))
    await runtime.close()

with tempfile.TemporaryDirectory() as name, ImageRegistry() as registry:
    asyncio.run(main(pathlib.Path(name), registry))
"""


@pytest.mark.needs("busybox", "setpriv")
def test_image_is_pulled_and_run_rootless() -> None:
    if subprocess.run([*as_non_root(), "unshare", "--user", "true"], check=False).returncode != 0:
        pytest.skip("unprivileged user namespaces are not available")
    if subprocess.run([*as_non_root(), "test", "-r", __file__], check=False).returncode != 0:
        pytest.skip("a non-root user cannot read the tests")
    run = subprocess.run(
        [*as_non_root(), sys.executable, "-c", SCRIPT],
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "HOME": "/", "TMPDIR": "/tmp"},
        timeout=60,
    )
    assert run.returncode == 0, run.stderr
    lines, layer_count = json.loads(run.stdout)
    assert (lines, layer_count) == (["1000\n", "new\n", "x\n"], 0)
