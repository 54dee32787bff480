"""The model of a tree of files, and random layers and writes that change it."""

import base64
import io
import tarfile
from dataclasses import dataclass
from random import Random

from tests.support.image_layers import Entry, layer

NAMES = ("a", "b", "c", "d.e")
FILE_MODES = (0o644, 0o600, 0o4755, 0o444, 0)
DIRECTORY_MODES = (0o755, 0o700, 0o1777)
OWNERS = (0, 0, 999)
CHANGES = 8
"""The number of attempted changes in a layer or a write."""
FILE = tarfile.REGTYPE
DIRECTORY = tarfile.DIRTYPE
SYMLINK = tarfile.SYMTYPE
FIFO = tarfile.FIFOTYPE
LIST = "cd /; tar c t data | base64"
"""A script that prints a container's image and volume."""


@dataclass
class File:
    """An inode. The paths of hard links share one."""

    kind: bytes
    mode: int
    owner: int = 0
    content: str = ""
    """For a symlink, its target."""


Tree = dict[str, File]


def parse(output: str) -> Tree:
    """Return the tree that LIST has printed."""
    tree: Tree = {}
    with tarfile.open(fileobj=io.BytesIO(base64.b64decode(output))) as tar:
        for each in tar:
            file = tar.extractfile(each) if each.isreg() else None
            content = file.read().decode(errors="replace") if file else each.linkname
            new = File(each.type, each.mode, each.uid, content)
            tree[each.name] = tree[each.linkname] if each.islnk() else new
    return tree


def describe(tree: Tree, top: str, *, is_exact: bool) -> set[str]:
    """Return a line for each file below `top`.

    The tracer cannot record the owners of symlinks and FIFOs.
    """
    lines = set()
    for path, file in tree.items():
        names = sorted(name for name, other in tree.items() if other is file)
        owner = file.owner if is_exact or file.kind in (FILE, DIRECTORY) else 0
        if path.startswith(f"{top}/"):
            lines.add(f"{path}: {file.kind!r} {file.mode:o} {owner} {file.content!r} {names}")
    return lines


def _path(tree: Tree, rng: Random) -> str:
    parents = [path for path, file in tree.items() if file.kind == DIRECTORY]
    return f"{rng.choice(parents)}/{rng.choice(NAMES)}"


def _file(rng: Random) -> File:
    kind = rng.choice((FILE, FILE, FILE, DIRECTORY, DIRECTORY, SYMLINK, FIFO))
    owner = 0
    if kind == SYMLINK:
        return File(kind, 0o777, owner, rng.choice(("/nowhere", "../a", "b")))
    mode = rng.choice(FILE_MODES if kind == FILE else DIRECTORY_MODES)
    return File(kind, mode, rng.choice(OWNERS), rng.randbytes(6).hex() * (kind == FILE))


def _remove(tree: Tree, path: str) -> None:
    for each in [each for each in tree if f"{each}/".startswith(f"{path}/")]:
        del tree[each]


def add_layer(tree: Tree, rng: Random) -> bytes:
    """Return a layer below /t that adds, replaces and deletes files, and apply it to `tree`."""
    entries: list[Entry] = []

    def add(path: str, file: File) -> None:
        tree[path] = file
        content, link = (file.content, "") if file.kind == FILE else ("", file.content)
        entries.append(Entry(path, content.encode(), file.kind, file.mode, file.owner, link))

    def fill(directory: str, depth: int) -> None:
        for path in (f"{directory}/{name}" for name in rng.sample(NAMES, 3 - depth)):
            old = tree.get(path)
            file = _file(rng)
            choice = rng.randrange(4)
            linkable = [each.name for each in entries if each.content]
            if old and old.kind == DIRECTORY and choice:
                add(path, old)
                if choice > 1:
                    entries.append(Entry(f"{path}/.wh..wh..opq"))
                    _remove(tree, path)
                    tree[path] = old
                fill(path, depth + 1)
                continue
            _remove(tree, path)
            if old and choice < 2:
                entries.append(Entry(f"{directory}/.wh.{path.rpartition('/')[2]}"))
            elif linkable and choice == 3:
                tree[path] = it = tree[first := rng.choice(linkable)]
                entries.append(Entry(path, b"", tarfile.LNKTYPE, it.mode, it.owner, first))
            else:
                add(path, file)
                if file.kind == DIRECTORY:
                    fill(path, depth + 1)

    add("t", File(DIRECTORY, 0o755))
    add("t/version", File(FILE, 0o644, 0, rng.randbytes(6).hex()))
    fill("t", 0)
    return layer(*entries)


def write(tree: Tree, rng: Random) -> str:
    """Return a script that changes /data, and apply it to `tree`."""
    commands = ["cd /"]
    for _ in range(CHANGES):
        path = _path(tree, rng)
        file = _file(rng)
        choice = rng.randrange(4)
        if (old := tree.get(path)) and old.kind == FILE and choice > 1:
            old.content += "+"
            old.mode = rng.choice(FILE_MODES)
            commands += [f"chmod 600 {path}", f"printf + >>{path}", f"chmod {old.mode:o} {path}"]
            continue
        _remove(tree, path)
        commands.append(f"rm -rf {path}")
        linkable = [name for name, each in tree.items() if each.kind == FILE]
        if linkable and choice == 3:
            tree[path] = tree[first := rng.choice(linkable)]
            commands.append(f"ln {first} {path}")
        elif not old or choice:
            tree[path] = file
            create = {FILE: f"printf {file.content} >", DIRECTORY: "mkdir ", FIFO: "mkfifo "}
            commands.append(create.get(file.kind, f"ln -s {file.content} ") + path)
            if file.kind != SYMLINK:
                commands += [f"chown {file.owner} {path}", f"chmod {file.mode:o} {path}"]
    return " && ".join(commands)
