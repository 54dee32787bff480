"""The base image, and generated build contexts with their edits."""

import bz2
import gzip
import lzma
import os
import tarfile
from dataclasses import replace
from pathlib import Path
from random import Random

from ..image_layers import Entry, Image, busybox, folder, image, layer, link
from ..rootless_user import NOBODY

Context = dict[str, Entry]
MTIME_S = 1_100_000_000
"""Of every file, so that no builder can recognise an edit by it."""
FOLDERS = ("src", "src/lib", "docs", "docs/src", "empty", ".git")
NAMES = ("a.txt", "b.txt", "main.py", "run.sh", ".env", "two words", "é.txt", "[x].py", "-n", "a$b")
FILE_MODES = (0o644, 0o644, 0o755, 0o600, 0o444, 0o666, 0o4755)
LINKS = ("a.txt", "../a.txt", "src", "lib", "/docs", "/etc/passwd", "../../src", "missing", ".")
PATTERNS = (
    "*.txt",
    "**/*.py",
    "docs",
    "docs/",
    "/src/lib",
    "src/*",
    "*/a.txt",
    "**/src",
    ".*",
    "?.txt",
    "src/**",
    "**/lib/**",
    "[a-b].txt",
    "./run.sh",
    "!a.txt",
    "!src/lib",
    "!**/*.txt",
    "!docs/*",
)
APPLETS = ("chmod", "chown", "cp", "find", "ln", "md5sum", "mkdir", "mkfifo", "mv", "rm", "sort")
ARCHIVE = layer(
    folder("pack", 0o750, 7),
    Entry("pack/tool", b"tool", mode=0o4755, owner=7),
    Entry("pack/same", kind=tarfile.LNKTYPE, mode=0o4755, owner=7, link="pack/tool"),
    link("pack/link", "/etc/passwd"),
    Entry("./implied/parent/file", b"file", mode=0o600),
    Entry("a.txt", b"packed"),
)
ARCHIVES = {
    "p.tar": ARCHIVE,
    "p.tgz": gzip.compress(ARCHIVE, mtime=0),
    "p.bin": bz2.compress(ARCHIVE),
    "p.tar.xz": lzma.compress(ARCHIVE),
    "text.gz": gzip.compress(b"no archive", mtime=0),
}


def base() -> Image:
    users = b"root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\n"
    files = layer(
        folder("bin"),
        *(link(f"bin/{name}", "busybox") for name in APPLETS),
        *map(folder, ("etc", "dev", "proc", "sys", "run", "root", "home", "srv", "srv/old")),
        folder("tmp", 0o1777),
        folder("home/app", 0o750, 1000),
        folder("opt", 0o2775, 50),
        Entry("etc/passwd", users),
        Entry("etc/group", b"root:x:0:\napp:x:1001:\nops:x:50:app\n"),
        Entry("srv/old/a.txt", b"old", owner=1000),
        Entry("srv/b.txt", b"base"),
        link("abs", "/srv"),
        link("home/rel", "../../srv/old"),
        link("dangling", "/made/here"),
    )
    env = ["PATH=/bin", "A=base"]
    return image(busybox(), files, Env=env, Cmd=["sh"], Labels={"base": "1"}, WorkingDir="/srv")


def generate(rng: Random) -> Context:
    entries = [folder(name, rng.choice((0o755, 0o755, 0o700, 0o2775))) for name in FOLDERS]
    for parent in ("", "src/", "src/lib/", "docs/", "docs/src/", ".git/"):
        for name in rng.sample(NAMES, 3 if parent else 7):
            content = rng.randbytes(rng.choice((0, 4, 4, 4))).hex().encode()
            entries.append(Entry(parent + name, content, mode=rng.choice(FILE_MODES)))
        if rng.random() < 0.3:
            entries.append(replace(entries[-1], name=f"{parent}hard", link=entries[-1].name))
        if rng.random() < 0.5:
            entries.append(link(f"{parent}link", rng.choice(LINKS)))
    entries += [Entry(name, content) for name, content in ARCHIVES.items()]
    return {each.name: each for each in (*entries, _dockerignore(rng))}


def _dockerignore(rng: Random) -> Entry:
    lines = rng.sample((*PATTERNS, "# docs", " b.txt ", ""), rng.choice((0, 0, 1, 2, 4)))
    return Entry(".dockerignore", "\n".join(lines).encode())


def edit(rng: Random, context: Context) -> str:
    """Change the context in a way that a cache could miss; return a description."""
    old = context[rng.choice(sorted(context.keys() - {*ARCHIVES, ".dockerignore"}))]
    changes = [_dockerignore(rng), folder(f"empty/{rng.randrange(9)}")]
    if old.kind != tarfile.DIRTYPE and rng.random() < 0.3:
        del context[old.name]
        if rng.random() < 0.5:
            return f"deleted {old.name}"
        changes = [replace(old, name=f"{old.name}.txt")]
    elif old.kind == tarfile.SYMTYPE:
        changes = [link(old.name, rng.choice(LINKS))]
    else:
        changes.append(replace(old, mode=old.mode ^ 0o011))
        changes += [replace(old, content=old.content[::-1])] * 3 if old.content else []
    new = rng.choice(changes)
    context[new.name] = new
    return f"wrote {new.name}"


def write(context: Context, directory: Path) -> None:
    """Create the files. Those with a `link` are hard links while their target equals them."""
    directory.mkdir()
    for each in context.values():
        path = directory / each.name
        if each.kind == tarfile.DIRTYPE:
            path.mkdir()
        elif each.kind == tarfile.SYMTYPE:
            path.symlink_to(each.link)
        elif context.get(each.link) == replace(each, name=each.link, link=""):
            path.hardlink_to(directory / each.link)
        else:
            path.write_bytes(each.content)
        os.lchown(path, NOBODY, NOBODY)
        os.utime(path, (MTIME_S, MTIME_S), follow_symlinks=False)
        if not path.is_symlink():
            path.chmod(each.mode)
