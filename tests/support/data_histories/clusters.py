"""The real clusters of a history: a user in each mode, and their commands."""

import json
import os
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from pybernetes.testing.ports import free_port
from tests.support.gvisor import AS_NOBODY
from tests.support.local_cluster import PYBERNETES, LocalCluster, attempt
from tests.support.local_containerd import local_containerd
from tests.support.requirements import require_runtime
from tests.support.rootless_user import rootless_user
from tests.support.unprivileged import IMITATED
from tests.support.waiting import until

TAGS = ("one", "two")
"""Each names an image, its pod, and that pod's PVC."""


class Refused(Exception):
    """A command has failed with a message of its own."""


@dataclass(frozen=True)
class User:
    """The owner of a history's clusters, which share an image store."""

    home: Path
    prefix: Sequence[str]
    flags: Sequence[str]
    """The flags for a new cluster."""
    has_engine: bool = False

    def image(self, tag: str) -> str:
        """Return an image's name, which no other user of an engine has."""
        return f"localhost:1/history-{os.getpid()}:{tag}"


def user_of(mode: str, stack: ExitStack) -> User:
    """Return the user of a mode: root, rootless, traced, docker or cri."""
    if mode in ("rootless", "traced"):
        user = stack.enter_context(rootless_user())
        prefix = user.prefix
        if mode == "traced":
            prefix = (*AS_NOBODY, *prefix[prefix.index("env") :])
        return User(user.home, prefix, ["--full"])
    require_runtime(runtime := "process" if mode == "root" else mode)
    home = Path(stack.enter_context(TemporaryDirectory(dir="/tmp")))
    flags = [f"--runtime={runtime}", "--images=always"]
    if mode == "cri":
        flags.append(f"--cri-socket={stack.enter_context(local_containerd(home / 'cri'))}")
    prefix = ("env", f"XDG_DATA_HOME={home}/.local/share", f"PYBERNETES_DATA_DIR={home}/data")
    prefix = (*prefix, "PYBERNETES_IMAGE_STORE=")
    root = User(home, prefix, flags, has_engine=mode != "root")
    if mode == "docker":
        stack.callback(attempt, "docker", "rmi", *map(root.image, TAGS))
    return root


@dataclass
class Cluster:
    """A data directory of a user."""

    user: User
    directory: Path
    is_traced: bool

    def run(self, *arguments: str | Path) -> str:
        """Run `pybernetes`; return its output. Raises Refused."""
        command = (PYBERNETES, *arguments, f"--data-dir={self.directory}")
        if self.is_traced:  # a fork would lack the seccomp filter
            result = attempt(*IMITATED, *self.user.prefix, *command)
        else:
            result = attempt(*command, prefix=self.user.prefix)
        assert result.returncode in (0, 1), result
        assert "Traceback" not in result.stderr, result.stderr
        if result.returncode:
            raise Refused(result.stderr)
        return result.stdout

    def up(self, *flags: str) -> None:
        """Start the cluster, which stops with this process. Raises Refused."""
        port = [] if self.directory.exists() else [f"--api-port={free_port()}"]
        self.run("up", *flags, *port, f"--owner={os.getpid()}")

    def purge(self) -> None:
        """Delete the cluster."""
        self.run("down", "--purge")
        assert not self.directory.exists()

    def kubectl(self, *arguments: str, stdin: str | None = None) -> str:
        """Run kubectl; return its output."""
        return LocalCluster(self.directory, api_port=0).kubectl(*arguments, stdin=stdin)

    def shell(self, tag: str, script: str) -> str:
        """Run a script in a pod; return its output."""
        return self.kubectl("exec", tag, "--", "sh", "-ec", script)

    def replace_pod(self, tag: str) -> None:
        """Create a pod, and its PVC unless that exists."""
        container = {
            **{"name": "main", "image": self.user.image(tag), "imagePullPolicy": "Never"},
            **{"command": ["sleep", "9000"], "volumeMounts": [{"name": "v", "mountPath": "/data"}]},
        }
        volume = {"name": "v", "persistentVolumeClaim": {"claimName": tag}}
        pod = {"containers": [container], "volumes": [volume], "terminationGracePeriodSeconds": 1}
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        items = [
            {"apiVersion": "v1", "kind": kind, "metadata": {"name": tag}, "spec": spec}
            for kind, spec in (("PersistentVolumeClaim", claim), ("Pod", pod))
        ]
        self.kubectl("delete", "pod", tag, "--ignore-not-found")
        manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
        self.kubectl("apply", "--validate=false", "-f-", stdin=manifest)

    def starts(self, tag: str) -> bool:
        """Wait until a pod runs; return False if it reports that it lacks its image."""

        def state() -> str:
            local = LocalCluster(self.directory, api_port=0)
            if not attempt("kubectl", "exec", tag, "--", "true", env=local.environment).returncode:
                return "running"
            status = json.dumps(local.kubectl_json("get", "pod", tag)["status"])
            if "ErrImageNeverPull" not in status:
                raise subprocess.SubprocessError(status)
            return "lacking"

        return bool(until(state, ignoring=(subprocess.SubprocessError,)) == "running")
