"""Runs the command of a RUN instruction in a container, and leaves its changes as a layer."""

import asyncio
import os
import stat
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import field
from pathlib import Path

from pybernetes.linux import ownership_records
from pybernetes.linux.files import read_if_present
from pybernetes.linux.mounting import MS, mount, mount_overlay, unmount
from pybernetes.linux.ownership_records import Ownership
from pybernetes.linux.pids import gone
from pybernetes.primitives.dataclass import dataclass
from pybernetes.uninterrupted import finish, in_thread

from .. import spec
from ..client import Engine
from ..container import Container
from ..host import container_files, directory_locks, tree_stream, user_namespace
from ..host.owner_keeping import OwnerKeeping
from ..images.layers import POLL_INTERVAL_S
from ..images.store import UnpackingStore
from ..layer_stack import WHITEOUT
from ..logs import CHUNK_BYTES, POLL_S, LogReader
from ..shim.namespaced.overlays import overlay_options
from ..stopping import stop
from .cache import Cache, key_of
from .changes import keep_changes
from .core.mounts import RunMount
from .core.steps import Run
from .files import Tree, of_layers, resolve

HOSTNAME = "pybernetes-build"
CAPABILITIES = (0, 1, 3, 4, 5, 6, 7, 8, 10, 13, 18, 27, 29, 31)
"""Docker's default set, by the numbers of capabilities(7)."""
KERNEL_DIRECTORIES = ("dev", "proc", "sys")


@dataclass(frozen=True, slots=True, kw_only=True)
class Runner:
    """Runs the commands of one build."""

    engine: Engine
    mode: spec.Mode
    cache: Cache
    store: UnpackingStore
    secrets: Mapping[str, bytes]
    proxies: Mapping[str, str]
    say: Callable[[str], None]
    said: set[str] = field(default_factory=set)

    def say_once(self, line: str) -> None:
        if line not in self.said:
            self.said.add(line)
            self.say(line)

    def prepare(self, directory: Path, stack: ExitStack) -> None:
        """Make an empty directory fit for an overlay's upper layer, until `stack` is closed."""
        if self.mode.is_traced:
            return
        lower, upper, work = (tempfile.mkdtemp(dir=directory) for _ in range(3))
        options = overlay_options(spec.Spec(self.mode))
        try:
            mount_overlay([lower], lower, 0, options, upperdir=upper, workdir=work)
        except OSError:  # as on overlayfs, or on an older ZFS
            mount("tmpfs", directory, "tmpfs", MS.NOSUID, "mode=700")
            stack.callback(unmount, directory)
        else:
            unmount(lower)

    async def run(
        self, step: Run, layers: Sequence[Path], directory: Path, bound: Mapping[RunMount, Path]
    ) -> Path:
        """Return the directory with the changes. Raises ValueError, OSError and StartError.

        `directory` is for all its files, and `bound` has the copies that bind mounts show.
        """
        image = of_layers(layers, self.store.owners)
        if why := self.store.owners.traced_because:
            self.say_once(f"warning: RUN is not isolated from your files, because {why.cause}")
        with ExitStack() as stack:
            mounts = await self._mounts(step, directory, bound, stack)
            missing = {x for each in mounts for x in _missing(each.target, image)}
            (shm := directory / "shm").mkdir()
            _own(self.store.owners, shm, 0, 0, 0o1777)
            variables = {
                each.variable: os.fsdecode(self.secrets.get(each.id, b""))
                for each in step.mounts
                if each.variable
            }
            description = spec.Spec(
                self.mode,
                argv=step.argv,
                env={**self.proxies, **step.env, **variables},
                working_dir=step.working_dir,
                user=step.user,
                builder=os.getpid(),
                layers=[*map(str, layers)],
                mounts=mounts,
                shm=str(shm) if self.mode.is_traced else "",
                hostname=HOSTNAME,
                real_ids=self.mode.is_rootless,
                inside_userns=self.mode.is_rootless,
                capabilities=CAPABILITIES,
            )
            container = await finish(self.engine.create(directory / "container", description))
            await self._wait(container)
        if any(each.type == "cache" for each in step.mounts):
            await in_thread(self.cache.trim_mounts)
        top = container.path / "scratch" / ("root" if self.mode.is_traced else "upper")
        await in_thread(self._to_layer, top, image, missing)
        return top

    async def _mounts(
        self, step: Run, directory: Path, bound: Mapping[RunMount, Path], stack: ExitStack
    ) -> list[spec.Mount]:
        hosts = f"{read_if_present('/etc/hosts')}\n127.0.0.1 localhost {HOSTNAME}\n"
        texts = {
            "/etc/hosts": hosts,
            "/etc/resolv.conf": read_if_present("/etc/resolv.conf") + "\n",
        }
        texts |= {step.argv[-1]: step.script} if step.script else {}
        mounts = []
        for number, (target, text) in enumerate(texts.items()):
            (path := directory / f"file-{number}").write_bytes(os.fsencode(text))
            _own(self.store.owners, path, 0, 0, 0o755 if text is step.script else 0o644)
            mounts.append(spec.Mount(str(path), target, read_only=True))
        caches = await self._caches(step.mounts, stack)
        for number, each in enumerate(step.mounts):
            path = bound.get(each) or caches.get(each) or directory / f"mount-{number}"
            if each.type == "tmpfs":
                self._make_tmpfs(path, each.size, stack)
            elif each.type == "secret":
                if each.id not in self.secrets and each.is_required:
                    raise ValueError(f"the secret is missing; add --secret id={each.id},src=FILE")
                if not (each.target and each.id in self.secrets):
                    continue
                path.write_bytes(self.secrets[each.id])
                _own(self.store.owners, path, each.uid, each.gid, each.mode)
            mounts.append(spec.Mount(str(path), each.target, read_only=each.is_read_only))
        return mounts

    def _make_tmpfs(self, path: Path, size: str, stack: ExitStack) -> None:
        path.mkdir()
        if not self.mode.is_traced:
            mount("tmpfs", path, "tmpfs", MS.INERT, f"size={size}" if size else "")
            stack.callback(unmount, path)
        elif size:
            self.say_once("warning: under the tracer, a tmpfs is a directory without a size limit")
        _own(self.store.owners, path, 0, 0, 0o1777)

    async def _caches(self, mounts: Sequence[RunMount], stack: ExitStack) -> dict[RunMount, Path]:
        """Lock the directories of cache mounts, in an order in which builds cannot deadlock."""
        paths = {
            x: self.cache.mount(key_of(self.store.layer_name("-"), x.id, x.uid, x.gid, x.mode))
            for x in mounts
            if x.type == "cache"
        }
        for path in sorted({*paths.values()}):
            users = [each for each in paths if paths[each] == path]
            kind = (
                directory_locks.EXCLUSIVE
                if any(x.is_exclusive for x in users)
                else directory_locks.SHARED
            )
            while (lock := self._lock(path, users[0], kind)) is None:
                self.say_once(f"waiting for another build to release the cache {users[0].id}")
                await asyncio.sleep(POLL_INTERVAL_S)
            stack.callback(os.close, lock)
            os.utime(path)
        return {each: path / "files" for each, path in paths.items()}

    def _lock(self, path: Path, wanted: RunMount, kind: int) -> int | None:
        if not path.exists():
            with self.cache.layers.temporary() as (directory, _):
                ((new := directory / "new") / "files").mkdir(parents=True)
                _own(self.store.owners, new / "files", wanted.uid, wanted.gid, wanted.mode)
                with self.cache.layers.exclusive():
                    if not path.exists():
                        new.rename(path)
        return directory_locks.lock(path, kind)

    async def _wait(self, container: Container) -> None:
        """Start a container, and show its output until it exits."""
        try:
            await finish(self.engine.start(container))
            with closing(LogReader(container.log)) as log:
                while True:
                    state = container.running()  # checked first, so that no output is missed
                    for line in log.read(CHUNK_BYTES if state else None):
                        text = line.text.decode(errors="replace").rstrip("\r\n")
                        self.say(text.rpartition("\r")[2])  # the last state of a progress bar
                    if state is None:
                        break
                    with suppress(TimeoutError):
                        await asyncio.wait_for(gone(state.shim), POLL_S)
        finally:
            await finish(stop(container, 0))
        exited = container.exited()
        if exited is None:
            raise ValueError("the command's exit was not recorded; the disk may be full")
        if exited.code:
            refused = read_if_present(f"{container.path}/scratch/refused").splitlines()
            hints = "".join(f"; the tracer does not support {each}" for each in refused)
            raise ValueError(f"the command exited with code {exited.code}{hints}")

    def _to_layer(self, top: Path, image: Tree, missing: set[str]) -> None:
        """Remove the mount points that the engine has created, and all that is unchanged."""
        _check_names(str(top))
        for path in sorted(missing, reverse=True):
            host = os.path.realpath(top) + path
            if os.path.realpath(host) == host and os.path.lexists(host):
                if not os.path.isdir(host):
                    os.unlink(host)
                elif not os.listdir(host):
                    os.rmdir(host)
        if self.mode.is_traced:
            keep_changes(str(top), image)
        for name in {*KERNEL_DIRECTORIES} & {*os.listdir(top)}:
            container_files.remove(top / name)


def _check_names(top: str, path: str = "") -> None:
    """Raise ValueError if a layer could not hold the files in a directory."""
    if path.count("/") > tree_stream.DEPTH_MAX:
        raise ValueError(f"directories are nested more than {tree_stream.DEPTH_MAX} deep")
    with os.scandir(top + path) as entries:
        for each in entries:
            if each.name.startswith(WHITEOUT):
                raise ValueError(
                    f"{path}/{each.name}: in an image, no name can start with {WHITEOUT}"
                )
            if each.is_dir(follow_symlinks=False):
                _check_names(top, f"{path}/{each.name}")


def _missing(target: str, image: Tree) -> Iterator[str]:
    """Yield a mount point and its directories, as far as the image lacks them."""
    path = resolve(target, image.get)
    while image.get(path) is None:
        yield path
        path = path.rpartition("/")[0]


def _own(owners: OwnerKeeping, path: Path, uid: int, gid: int, mode: int) -> None:
    if owners.are_recorded:
        ownership_records.write(path, Ownership(uid, gid, stat.S_IFMT(path.stat().st_mode) | mode))
    else:
        os.chown(path, user_namespace.nearest_uid(uid), user_namespace.nearest_gid(gid))
        path.chmod(mode)
