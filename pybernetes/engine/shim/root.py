"""Builds a container's root file system: image layers or the host's files, plus mounts.

Host paths are first cloned as detached mounts. Everything else happens after pivot_root, so no
symlink in an image or volume can escape to the host.
"""

import os
import stat
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress

from pybernetes.linux import users
from pybernetes.linux.mounting import (
    MS,
    Mounted,
    below,
    change,
    copy_mount,
    is_below,
    mount,
    mount_overlay,
    opened,
    pivoted,
    put_mount,
)

from ..spec import Mount, Spec, StartError
from . import host
from .pseudo import (
    CGROUPS,
    cgroup_mounts,
    devices,
    host_devices,
    make_devices,
    make_mount_point,
    make_sys,
    mask,
)

PSEUDO_NAMES = """
autofs binfmt_misc bpf cgroup cgroup2 configfs debugfs devpts devtmpfs efivarfs fusectl hugetlbfs
mqueue nsfs overlay proc pstore rpc_pipefs securityfs sysfs tmpfs tracefs
"""
PSEUDO = frozenset(PSEUDO_NAMES.split())
"""File system types that a container does not inherit from the host."""
HOST_ORIGINALS = "/.machine"
"""Holds the original contents of the host directories that `make_writable` replaced."""
HOSTS = "/etc/hosts"
TEMPORARY = ("/tmp", "/run", "/var/tmp")
Tree = int | str
"""A detached mount, or the target of a symlink."""
PROPAGATION = {"": MS.PRIVATE, "HostToContainer": MS.SLAVE, "Bidirectional": 0}


def make_root(spec: Spec) -> None:
    """Build the container's root file system and pivot into it; writes stay private."""
    volumes = [
        (each.target, volume(each, spec)) for each in (*shared_etc(spec), *spec.mounts_in_order())
    ]
    is_root, is_on_host = spec.mode.is_host_root, not spec.layers
    mounted = below("/" if is_on_host else CGROUPS)  # every pod adds some
    extra_devices = host_devices() if spec.privileged and is_root else []
    trees = {"/dev/shm": copy_mount(spec.shm)} if spec.shm else {}
    change("/", MS.REC | MS.PRIVATE)
    trees |= devices(spec)
    overlay(spec)
    mounts = host_mounts(mounted, spec) if is_on_host and is_root else {}
    shared = shared_trees(spec) if is_on_host else {}
    sys.meta_path.clear()  # from here on an import would run the image's code, as root
    with pivoted(f"{spec.scratch}/root") as old:
        empty = fill_with_host(mounts, shared, spec) if is_on_host else []
        writable = ["/", *(each for each in empty if not is_below(each, *dict(volumes)))]
        make_mount_point("/proc")
        mount("proc", "/proc", "proc", MS.INERT)
        make_sys(cgroup_mounts(mounted), f"{old}/sys", spec)
        make_devices(spec, extra_devices)
        for target, tree in trees.items():
            put(tree, target)
        if spec.masked_proc and not spec.privileged:
            mask()
        users.set_owner(spec.first_user)
        for path, text in spec.files.items():
            replace_file(path, text)
        for target, tree in volumes:
            put(tree, target)
        for path in spec.volumes:  # declared by the image; their contents are kept
            make_directory(path)
            if spec.read_only_root:
                mount(path, path, flags=MS.BIND)
        make_directory(spec.working_dir or "/")
        for target in filter(is_mount, writable) if spec.read_only_root else ():
            change(target, MS.BIND | MS.REMOUNT | MS.RDONLY | flags_of(target))
        users.set_owner(0)


def is_mount(path: str) -> bool:
    """Return whether a path is the root, or a mount that no later one has covered."""
    return path == "/" or os.path.ismount(path)


def fill_with_host(mounts: Mapping[str, int], shared: Mapping[str, Tree], spec: Spec) -> list[str]:
    """Add the host's mounts, then hide, share and mask; return the new writable mounts."""
    for target, tree in mounts.items():
        if os.path.exists(target):  # otherwise it is inside a private directory
            put(tree, target)
    owner = spec.first_user
    home = f"mode=755,size={spec.scratch_bytes},uid={owner},gid={owner}"
    for target in spec.hidden:
        make_directory(target)
        options = "mode=1777,size=64m" if target in TEMPORARY else home
        mount("tmpfs", target, "tmpfs", MS.NOSUID | MS.NODEV, options)
    for target, tree_or_link in shared.items():
        if isinstance(tree_or_link, int):
            put(tree_or_link, target)
        else:
            make_directory(os.path.dirname(target))
            with suppress(FileExistsError):  # it was visible anyway
                os.symlink(tree_or_link, target)
    return [*spec.hidden, *shared, *host.mask(spec.masked)]


def overlay(spec: Spec) -> None:
    """Mount the root overlay, with the layers or the host's files as lower directories."""
    base, layers = spec.scratch, spec.layers
    options, flags = overlay_options(spec), 0 if spec.privileged else MS.NODEV
    if not layers:
        mount_scratch(spec)
        if spec.mode.is_host_root:
            top = mapped("/", base, spec)
            host.mount_writable(top, base, flags, options, public_only=spec.public_only)
        else:
            mount(f"{base}/root", f"{base}/root", flags=MS.BIND)  # pivot_root needs a mount point
            overlay_each(base, options)
        return
    common_dir = os.path.commonpath([os.path.dirname(each) for each in layers])
    top = mapped(common_dir, base, spec)
    # open, because the scratch tmpfs would cover an ID-mapped mount
    with opened(top) as top:
        lower = [f"{top}/{os.path.relpath(each, common_dir)}" for each in layers]
        upper = {"upperdir": f"{base}/upper", "workdir": f"{base}/work"}
        make_scratch(spec)
        try:
            mount_overlay(lower, f"{base}/root", flags, options, **upper)
        except OSError:  # not every file system can be an overlay's upper layer
            if spec.builder:
                raise
            mount_scratch(spec)
            mount_overlay(lower, f"{base}/root", flags, options, **upper)


def overlay_options(spec: Spec) -> str:
    """Use `volatile`: a container's writes are not needed after a reboot, so skip syncing."""
    if not spec.mode.is_host_root:
        return "volatile,userxattr"
    return "volatile,index=off,metacopy=off,redirect_dir=off" if spec.builder else "volatile"


def mapped(path: str, work_dir: str, spec: Spec) -> str:
    """Return an ID-mapped mount of a directory if the container has a user namespace."""
    if not spec.userns:
        return path
    os.makedirs(f"{work_dir}/lower")
    put_mount(copy_mount(path, deep=False, userns=spec.userns), f"{work_dir}/lower")
    return f"{work_dir}/lower"


def mount_scratch(spec: Spec) -> None:
    """Put the container's writable layer on a tmpfs."""
    mount("tmpfs", spec.scratch, "tmpfs", MS.NOSUID, f"mode=755,size={spec.scratch_bytes}")
    make_scratch(spec)


def make_scratch(spec: Spec) -> None:
    """Create the directories of an overlay."""
    for name in ("upper", "work", "root"):
        os.makedirs(f"{spec.scratch}/{name}", 0o755, exist_ok=True)
    if first := spec.first_user:
        os.chown(f"{spec.scratch}/upper", first, first)


def overlay_each(base: str, options: str) -> None:
    """Mount a separate overlay for each top-level directory of the host.

    Non-root users may not look beneath host mounts, so directories with submounts are read-only.
    """
    for name in os.listdir("/"):
        source, target = f"/{name}", f"{base}/root/{name}"
        if os.path.islink(source):
            os.symlink(os.readlink(source), target)
        elif os.path.isdir(source) and source not in ("/proc", "/sys", "/dev"):
            for each in ("root", "upper", "work"):
                os.mkdir(f"{base}/{each}/{name}", 0o755)
            upper = {"upperdir": f"{base}/upper/{name}", "workdir": f"{base}/work/{name}"}
            try:
                mount_overlay([source], target, MS.NODEV, options, **upper)
            except OSError:
                put_mount(copy_mount(source, MS.RDONLY), target)


def host_mounts(mounted: Sequence[Mounted], spec: Spec) -> dict[str, int]:
    """Clone the host's mounts of real file systems non-recursively, parents first."""
    excluded = [*spec.hidden, *spec.masked, *spec.files]  # a container mounts /etc/hosts
    kinds = {target: kind for target, kind, *_ in mounted if kind not in PSEUDO and target != "/"}
    copies = {}
    for number, target in enumerate(sorted(kinds)):
        # Skip mounts that even root cannot access, such as some users' own mounts.
        if is_below(target, *excluded) or not os.access(target, os.F_OK):
            continue
        work_dir, source = f"{spec.scratch}/mounts/{number}", target
        if os.path.isdir(target):
            source = mapped_if_possible(target, work_dir, spec)
            # squashfs mounts are packages, and there are often many
            if spec.public_only and kinds[target] != "squashfs":
                with suppress(OSError):  # not every file system can be a layer: masks remain
                    source = host.mount_public(source, work_dir)
        elif spec.public_only and not os.stat(target).st_mode & stat.S_IROTH:
            continue
        copies[target] = copy_mount(source, MS.RDONLY, deep=False)
    return copies


def shared_trees(spec: Spec) -> dict[str, Tree]:
    """Clone the paths that stay visible inside hidden directories; writes stay private."""
    trees: dict[str, Tree] = {}
    for number, path in enumerate(spec.shared):
        work_dir = f"{spec.scratch}/shared/{number}"
        if os.path.islink(path):
            trees[path] = os.readlink(path)
        elif os.path.isfile(path):
            trees[path] = copy_mount(path, MS.RDONLY)
        elif os.path.isdir(path):
            lower, options = mapped_if_possible(path, work_dir, spec), overlay_options(spec)
            try:
                top = host.mount_writable(
                    lower, work_dir, MS.NODEV, options, public_only=spec.public_only
                )
                trees[path] = copy_mount(top)
            except OSError:  # rootless, a directory with mounts below it cannot be a layer
                trees[path] = copy_mount(path, MS.RDONLY | MS.NODEV)
    return trees


def mapped_if_possible(path: str, work_dir: str, spec: Spec) -> str:
    """Like `mapped`; without ID-mapping support, the files appear owned by `nobody`."""
    try:
        return mapped(path, work_dir, spec)
    except OSError:
        return path


def volume(bound: Mount, spec: Spec) -> int:
    """Clone a volume's host path with the container's mount attributes."""
    top = MS.RDONLY if bound.read_only else 0
    attributes = (0 if spec.privileged else MS.NODEV) | (top if bound.recursive_read_only else 0)
    propagation = PROPAGATION[bound.propagation]
    with unchanged(bound.source) if bound.is_resolved else nullcontext(bound.source) as path:
        return copy_mount(path, attributes, top=top, propagation=propagation, userns=spec.userns)


@contextmanager
def unchanged(source: str) -> Iterator[str]:
    """Hold a subPath open, unless another container has put a symlink in it since its check."""
    with opened(source, os.O_NOFOLLOW) as path:
        if os.readlink(path) != source or stat.S_ISLNK(os.stat(path).st_mode):
            raise StartError(f"mounting {source}: the subPath has changed since it was checked")
        yield path


def shared_etc(spec: Spec) -> Iterator[Mount]:
    """Yield the files for /etc in which containers see each other's changes."""
    for target, source in spec.etc.items():
        yield Mount(source, target, read_only=spec.read_only_root and target != HOSTS)


def put(tree: int, target: str) -> None:
    """Attach a detached mount at a path, resolving symlinks inside the container."""
    target = os.path.realpath(target)
    if stat.S_ISDIR(os.fstat(tree).st_mode):
        make_directory(target)
    elif not os.path.lexists(target):
        make_directory(os.path.dirname(target))
        os.close(os.open(target, os.O_CREAT | os.O_WRONLY, 0o644))
    put_mount(tree, target)


def replace_file(path: str, text: str) -> None:
    """Write a file, replacing any existing file or symlink."""
    directory = os.path.realpath(os.path.dirname(path))
    make_directory(directory)
    if os.statvfs(directory).f_flag & os.ST_RDONLY:  # rootless, /etc with mounts below it
        make_writable(directory)
    path = f"{directory}/{os.path.basename(path)}"
    if os.path.lexists(path):
        os.unlink(path)
    with open(path, "w") as file:
        file.write(text)


def make_directory(path: str) -> None:
    """Create a world-readable directory and its parents."""
    path = os.path.realpath(path)
    try:
        os.makedirs(path, 0o755, exist_ok=True)
    except PermissionError:
        while not os.path.exists(path):
            path, missing = os.path.dirname(path), path
        make_writable(path)
        make_directory(missing)


def make_writable(directory: str) -> None:
    """Make a root-owned directory writable: cover it with a tmpfs of links to its entries."""
    original = f"{HOST_ORIGINALS}{directory}"
    os.makedirs(original, exist_ok=True)
    names = []
    with suppress(PermissionError):  # the directory is private, so the container gets an empty one
        names = os.listdir(directory)
    mount(directory, original, flags=MS.BIND | MS.REC)
    mount("tmpfs", directory, "tmpfs", MS.NOSUID | MS.NODEV, "mode=755")
    for name in names:
        entry = f"{original}/{name}"
        os.symlink(os.readlink(entry) if os.path.islink(entry) else entry, f"{directory}/{name}")


def flags_of(path: str) -> int:
    """Return a mount's flags, which a remount would otherwise clear."""
    return os.statvfs(path).f_flag & (MS.INERT)
