"""The directories in which layers are unpacked and built."""

import os
import stat

import pytest

from pybernetes.engine.images.layer_store import LayerStore
from pybernetes.linux.xattrs import ACCESS_ACL, DEFAULT_ACL, xattr_names
from tests.support import odd_hosts


@pytest.mark.needs("root", "setfacl")
def test_a_new_layer_inherits_nothing_from_an_existing_store(tmp_path):
    store = LayerStore(tmp_path)
    store.open()
    odd_hosts.prepare("lax", tmp_path / "making")
    with store.temporary() as (directory, _lock):
        created = directory / "app"
        created.mkdir()
        for path in (directory, created):
            assert path.stat().st_gid == os.getegid()
            assert not path.stat().st_mode & stat.S_ISGID
            assert not {ACCESS_ACL, DEFAULT_ACL} & set(xattr_names(path))
