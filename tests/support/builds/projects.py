"""A user with a directory to build, in each way that `pybernetes build` can run."""

import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from pybernetes.engine.images.layer_store import LayerStore

from ..image_registry import ImageRegistry
from ..local_cluster import PYBERNETES, attempt
from ..rootless_user import RootlessUser, rootless_user
from ..unprivileged import IMITATED
from . import images
from .contexts import base


class Project:
    """`mode` is root, rootless or traced. In a Dockerfile, BASE stands for a pullable busybox."""

    def __init__(self, user: RootlessUser, mode: str, registry: ImageRegistry) -> None:
        self.user = user
        self.registry = registry
        self.context = user.home / "app"
        self.archive = user.home / "image.tar"
        self.store = LayerStore(user.home / ".local/share/pybernetes/images")
        rootless = user.prefix
        as_root = rootless[rootless.index("env") :]
        prefixes = {"root": as_root, "rootless": rootless, "traced": (*IMITATED, *rootless[6:])}
        self.prefix: Sequence[str] = prefixes[mode]
        self._is_traced = mode == "traced"
        if mode == "root":
            os.chown(user.home, 0, 0)
        self.context.mkdir()
        registry.add("base:1", base())

    def write(self, *lines: str) -> None:
        """Write the Dockerfile."""
        text = "\n".join(lines).replace("BASE", f"{self.registry.host}/base:1")
        (self.context / "Dockerfile").write_text(text)

    def attempt(self, *arguments: str | Path, **options: Any) -> subprocess.CompletedProcess[str]:
        """Run `pybernetes`, which must not crash."""
        if self._is_traced:  # a fork would not get the seccomp filter
            result = attempt(*self.prefix, PYBERNETES, *arguments, **options)
        else:
            result = attempt(PYBERNETES, *arguments, prefix=self.prefix, **options)
        assert "Traceback" not in result.stderr, result.stderr
        return result

    def run(self, *arguments: str | Path, **options: Any) -> str:
        """Run `pybernetes`, which must succeed; return all its output."""
        result = self.attempt(*arguments, **options)
        assert result.returncode == 0, result.stderr
        return result.stderr + result.stdout

    def build(self, *flags: str, **options: Any) -> str:
        """Build into the archive; return the output."""
        return self.run("build", f"--output={self.archive}", *flags, self.context, **options)

    def failure(self, *flags: str) -> str:
        """Return the output of a build that must fail."""
        result = self.attempt("build", f"--output={self.archive}", *flags, self.context)
        assert result.returncode == 1, result.stderr
        return result.stderr.replace(f"{self.context}/", "")

    @contextmanager
    def start(self, archive: Path) -> Iterator[subprocess.Popen[str]]:
        """Yield a build, whose output is on stdout. It gets SIGINT even if the tests ignore it."""
        build = (str(PYBERNETES), "build", f"-o={archive}", str(self.context))
        command = (*self.prefix, "env", "--default-signal=INT", *build)
        pipe = subprocess.PIPE
        same = subprocess.STDOUT
        with subprocess.Popen(command, stdout=pipe, stderr=same, text=True) as process:
            try:
                yield process
            finally:
                process.kill()

    @property
    def image(self) -> images.Facts:
        """The configuration and the files in the archive."""
        return images.read(self.archive)

    @property
    def unfinished(self) -> list[str]:
        """What builds have left in the store."""
        return os.listdir(self.store.path / "making")


@contextmanager
def project_in(mode: str) -> Iterator[Project]:
    with rootless_user() as user, ImageRegistry() as registry:
        project = Project(user, mode, registry)
        try:
            yield project
        finally:
            if (user.home / "data").exists():
                project.run("down", "--purge")
