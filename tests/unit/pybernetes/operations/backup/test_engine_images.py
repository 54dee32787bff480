import io
import tarfile

import orjson
import pytest

from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.backup.engine_images import OCI_NAME, remove_tags

A, B, C = (f"docker.io/library/{each}:dev" for each in "abc")


def test_unwanted_tags_leave_both_lists_of_an_archive() -> None:
    manifest = [
        {"Config": f"blobs/sha256/{'1' * 64}", "RepoTags": ["a:dev", "b:dev"]},
        {"Config": f"{'2' * 64}.json", "RepoTags": ["c:dev"]},
    ]
    entries = [{"digest": f"sha256:{'3' * 64}", "annotations": {OCI_NAME: it}} for it in (A, B, C)]
    content = {"manifest.json": manifest, "index.json": {"manifests": entries}, "blob": "kept"}
    file = io.BytesIO()
    with tarfile.open(fileobj=file, mode="w") as archive:
        for name, tree in content.items():
            (member := tarfile.TarInfo(name)).size = len(data := orjson.dumps(tree))
            archive.addfile(member, io.BytesIO(data))

    first = {"1" * 64, "3" * 64}
    second = {"2" * 64, "3" * 64}
    assert remove_tags(file, {A, C}) == {A: first, B: first, C: second}
    with tarfile.open(fileobj=io.BytesIO(file.getvalue())) as archive:
        assert [orjson.loads(archive.extractfile(each).read()) for each in archive] == [
            [manifest[0] | {"RepoTags": ["b:dev"]}],
            {"manifests": [entries[1]]},
            "kept",
        ]


def test_a_damaged_archive_is_refused() -> None:
    with pytest.raises(ClusterError, match="damaged"):
        remove_tags(io.BytesIO(b"no archive"), ())
