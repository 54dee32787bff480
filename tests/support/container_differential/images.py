"""The images of the generated pods. They have the same files, and each has its own settings."""

import json
import struct
import subprocess
from collections.abc import Iterable
from functools import cache
from pathlib import Path

from pybernetes.linux.temporary import temporary_directory
from pybernetes.linux.xattrs import CAPABILITY
from pybernetes.services.nodeagent.core.pods.capabilities import numbers
from tests.support.image_layers import Entry, folder, image, layer, link

from .pods import Case

PASSWD = """\
root:x:0:0::/root:/bin/sh
app:x:1000:1001::/home/app:/bin/sh
alias:x:1000:1002::/home/alias:/bin/sh
homeless:x:1500:1500:::/bin/sh
"""
GROUP = "root:x:0:\napp:x:1001:\nlogs:x:55:app,root\naudit:x:56:alias,homeless\n"
CAPABILITY_REVISION_2 = 0x02000000


def archive(cases: Iterable[Case]) -> bytes:
    """Return the images of these cases as `docker save` would."""
    files = _files()
    entries = [Entry("layer.tar", files)]
    manifest = []
    for case in cases:
        config = image(files, packed=[files], **case.image_config).config
        entries.append(Entry(f"{case.name}.json", config))
        manifest.append(
            {"Config": f"{case.name}.json", "RepoTags": [case.image], "Layers": ["layer.tar"]}
        )
    return layer(*entries, Entry("manifest.json", json.dumps(manifest).encode()))


@cache
def _files() -> bytes:
    program = _compile_report()
    effective = _file_capabilities("NET_RAW", is_effective=True)
    permitted = _file_capabilities("NET_ADMIN", "CHOWN", is_effective=False)
    return layer(
        folder("bin"),
        Entry("bin/report", program, mode=0o755),
        Entry("bin/report-effective", program, mode=0o755, xattrs=effective),
        Entry("bin/report-permitted", program, mode=0o755, xattrs=permitted),
        Entry("bin/report-setuid", program, mode=0o4755),
        Entry("bin/report-setgid", program, mode=0o2755, owner=55),
        Entry("bin/report-private", program, mode=0o744, owner=77),
        Entry("bin/not-executable", program),
        Entry("bin/with-crlf", b"#!/bin/report\r\n", mode=0o755),
        Entry("bin/without-format", b"echo\n", mode=0o755),
        folder("etc"),
        Entry("etc/passwd", PASSWD.encode()),
        Entry("etc/group-file", GROUP.encode()),
        link("etc/group", "/etc/group-file"),
        folder("data", 0o775, owner=1000),
        Entry("data/seed", b"of the image", owner=1000),
        folder("home"),
        folder("home/app", 0o750, owner=1000),
        folder("root", 0o700),
        folder("run"),
        folder("tmp", 0o1777),
        folder("var"),
        link("var/run", "/run"),
    )


def _compile_report() -> bytes:
    source = Path(__file__).with_name("report.c")
    with temporary_directory() as directory:
        subprocess.run(["gcc", "-static", "-s", "-o", directory / "report", source], check=True)
        return (directory / "report").read_bytes()


def _file_capabilities(*names: str, is_effective: bool) -> dict[str, str]:
    permitted = sum(1 << number for number in numbers(names))
    value = struct.pack("<5I", CAPABILITY_REVISION_2 | is_effective, permitted, 0, 0, 0)
    return {CAPABILITY: value.decode("ascii")}
