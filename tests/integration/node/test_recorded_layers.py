"""Where containers are traced, an image's owners, modes and capabilities are recorded."""

import os
import tempfile
from pathlib import Path

import pytest

from pybernetes.engine.images import load
from pybernetes.engine.images.store import Store
from pybernetes.linux.ownership_records import PREFIX, STAT
from tests.support.gvisor import AS_NOBODY
from tests.support.image_layers import Entry, archive, folder, layer
from tests.support.local_cluster import run
from tests.support.unprivileged import IMITATED

pytestmark = [pytest.mark.core, pytest.mark.needs("root", "setpriv")]
CAPABILITY = f"{PREFIX}security.capability"


@pytest.mark.parametrize("user", [(), AS_NOBODY], ids=["root", "user"])
def test_a_layer_records_what_its_headers_say(user):
    lower = layer(
        folder("home", 0o550, 999),
        Entry("etc/shadow", mode=0, owner=42, xattrs={STAT: "0:0:4777", CAPABILITY: "forged"}),
        Entry("ping", mode=0o4711, xattrs={"security.capability": "raw", "user.own": "kept"}),
    )
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        (home := Path(name)).chmod(0o777)
        (home / "image").write_bytes(archive("a.test/b:c", lower, layer(Entry("home/file"))))
        command = (*load.PROGRAM, home / "store", home / "image", "")
        run(*IMITATED, *user, "env", "PYBERNETES_IMAGE_STORE=private", *command)
        image = (store := Store(home / "store")).find("a.test/b:c")
        assert image is not None
        found = [
            {
                str(path.relative_to(top)): {x: os.getxattr(path, x) for x in os.listxattr(path)}
                for path in (top, *top.rglob("*"))
            }
            for top in map(store.layer, image.layers)
        ]
    shared = {".": {STAT: b"0:0:0755"}, "home": {STAT: b"999:999:0550"}}
    assert found == [
        {**shared, "home/file": {STAT: b"0:0:0644"}},
        {
            **shared,
            "etc": {STAT: b"0:0:0755"},
            "etc/shadow": {STAT: b"42:42:0000"},
            "ping": {STAT: b"0:0:4711", CAPABILITY: b"raw", "user.own": b"kept"},
        },
    ]
