"""A private containerd, separate from any other on the host, for CRI runtime tests."""

import io
import json
import platform
import shutil
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Self

from pybernetes.services.nodeagent.runtime.docker import pause
from tests.support.waiting import until

from .image_layers import Image, digest_of, image
from .python_image import ENV, IMAGE, python_layer

PAUSE = "localhost/pause:1"
NAMESPACE = "k8s.io"
"""The containerd namespace that the CRI plugin uses."""
CONFIG = """
version = 2
root = "{root}/root"
state = "{root}/state"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[grpc]
address = "{root}/c.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "{root}/cni/bin"
conf_dir = "{root}/cni/net.d"
"""


def missing() -> str:
    """Return why containerd is unavailable, or "" if it is available."""
    return "" if shutil.which("containerd") and shutil.which("ctr") else "no containerd is here"


class LocalContainerd:
    """Runs as a context manager.

    It can be stopped and restarted while its containers keep running.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._socket = directory / "c.sock"  # containerd refuses a long path
        self.address = f"unix://{self._socket}"
        self.plugins = directory / "cni/bin"
        self.configurations = directory / "cni/net.d"
        for path in (self.plugins, self.configurations):
            path.mkdir(parents=True)
        (directory / "config.toml").write_text(CONFIG.format(root=directory, pause=PAUSE))
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> None:
        """Start containerd and wait until it responds."""
        with (self._directory / "containerd.log").open("ab") as log:
            command = ("containerd", "--config", str(self._directory / "config.toml"))
            self._process = subprocess.Popen(command, stdout=log, stderr=log)
        until(lambda: _ctr(self._socket, "version").returncode, 0, what="containerd")

    def stop(self) -> None:
        """Stop containerd."""
        if self._process is not None:
            self._process.terminate()
            self._process.wait()
            self._process = None

    def load_images(self) -> None:
        """Import the sandbox image and the test image."""
        pause_layer = pause.root_file_system(platform.machine())
        _load(self._socket, PAUSE, image(pause_layer, Entrypoint=[pause.PROGRAM]), pause_layer)
        python = python_layer()
        name = f"docker.io/library/{IMAGE}"
        _load(self._socket, name, image(python, Cmd=["python3"], Env=list(ENV)), python)


@contextmanager
def local_containerd(directory: Path) -> Iterator[str]:
    """Run a containerd with the test images; yield its address."""
    with LocalContainerd(directory) as containerd:
        containerd.load_images()
        yield containerd.address


def containers(socket: str, node: str) -> list[str]:
    """Return the sandboxes and containers of a node, in any state."""
    label = f'labels."pybernetes.node"=={node}'
    words = ("--namespace", NAMESPACE, "containers", "list", "--quiet", label)
    result = _ctr(Path(socket.removeprefix("unix://")), *words)
    assert result.returncode == 0, result.stderr.decode()
    return [f"container {id}" for id in result.stdout.decode().split()]


def _load(socket: Path, name: str, oci_image: Image, layer: bytes) -> None:
    """Import an image as a `docker save` archive."""
    config = digest_of(oci_image.config).removeprefix("sha256:")
    manifest = [{"Config": f"{config}.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    files = {f"{config}.json": oci_image.config, "layer.tar": layer}
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for path, content in {**files, "manifest.json": json.dumps(manifest).encode()}.items():
            member = tarfile.TarInfo(path)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    result = _ctr(
        socket, "--namespace", NAMESPACE, "images", "import", "-", data=archive.getvalue()
    )
    assert result.returncode == 0, result.stderr.decode()


def _ctr(socket: Path, *words: str, data: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    command = ["ctr", "--address", str(socket), *words]
    return subprocess.run(command, input=data, capture_output=True, check=False)
