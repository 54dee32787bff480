"""What a container sees of an image archive, as values that can be compared."""

import hashlib
import json
import posixpath
import re
import tarfile
from pathlib import Path
from typing import IO

Facts = dict[str, str]
"""Each field of the configuration by name, and each file by absolute path."""
RECENT_S = 1_500_000_000
"""A later mtime is the time of the build."""
LINK_OWNER = re.compile(r"^\d+:\d+ (?=->|\d+ b'6')|(?<= 777) \d+ \d+")
"""In the description of a symlink or a FIFO, and in the output of `stat` in a log."""


def read(archive: Path) -> Facts:
    files: dict[str, list[str]] = {}  # hard links share a list
    with tarfile.open(archive) as tar:
        (manifest,) = json.load(_content(tar, "manifest.json"))
        config = json.load(_content(tar, manifest["Config"]))
        for name in manifest["Layers"] or ():
            with tarfile.open(fileobj=_content(tar, name)) as layer:
                _apply(layer, files)
    fields = config["config"] | {key: config.get(key) for key in ("author", "os", "architecture")}
    facts = {key: json.dumps(value, sort_keys=True) for key, value in fields.items() if value}
    for path, file in files.items():
        links = sorted(other for other, each in files.items() if each is file and other != path)
        facts[path] = " ".join(file + [f"={each}" for each in links])
    return facts


def without_link_owners(facts: Facts) -> Facts:
    """Differs: under the tracer, a symlink or a FIFO has its directory's owner (docs/build.md)."""
    return {key: LINK_OWNER.sub("", value) for key, value in facts.items()}


def differences(expected: Facts, found: Facts) -> list[str]:
    return [
        f"{key}\n    BuildKit: {expected.get(key)}\n    ours:     {found.get(key)}"
        for key in sorted(expected.keys() | found.keys())
        if expected.get(key) != found.get(key)
    ]


def _content(tar: tarfile.TarFile, member: str | tarfile.TarInfo) -> IO[bytes]:
    content = tar.extractfile(member)
    assert content is not None
    return content


def _apply(layer: tarfile.TarFile, files: dict[str, list[str]]) -> None:
    members = {posixpath.normpath("/" + each.name.lstrip("/")): each for each in layer}
    members.pop("/", None)
    for path, member in members.items():
        parent, name = posixpath.split(path)
        gone = posixpath.join(parent, "" if name == ".wh..wh..opq" else name.removeprefix(".wh."))
        if not member.isdir():
            below = gone.rstrip("/") + "/"
            for each in [each for each in files if each == gone or each.startswith(below)]:
                del files[each]
    for path, member in members.items():
        if (parent := posixpath.dirname(path)) != "/" and parent not in members:
            files[parent] = ["a directory that its layer omits"]
        if member.islnk():
            files[path] = files[posixpath.normpath("/" + member.linkname.lstrip("/"))]
        elif "/.wh." not in path:
            files[path] = _describe(layer, member)


def _describe(layer: tarfile.TarFile, member: tarfile.TarInfo) -> list[str]:
    owner = f"{member.uid}:{member.gid}"
    mode = f"{member.mode & 0o7777:o}"
    attributes = [f"{key}={text}" for key, text in member.pax_headers.items() if "xattr" in key]
    if member.issym():
        return [owner, "->", member.linkname]
    if not member.isfile():
        return [owner, mode, "directory" if member.isdir() else repr(member.type), *attributes]
    content = _content(layer, member).read()
    text = hashlib.sha256(content).hexdigest() if b"\0" in content else repr(content)
    mtime = "new" if member.mtime > RECENT_S else str(int(member.mtime))
    return [owner, mode, mtime, text, *attributes]
