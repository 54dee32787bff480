"""A truncated or corrupted archive gives the whole image, or an error that names the cause."""

import gzip
import json
import platform
import random
import re
import tarfile
from compression import zstd
from pathlib import Path

import pytest

from pybernetes.engine.core.manifests import ImageError
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.images import archives
from pybernetes.engine.images.store import UnpackingStore
from tests.support.image_layers import OCI, Entry, describe, digest_of, image, layer

SEED = 1
DAMAGES = 20
"""How many truncations, and how many corruptions, each kind of archive gets."""
NAME = "localhost/app:1"
CONTENT = b"hello" * 20
IMAGE = image(layer(Entry("motd", CONTENT)), Cmd=["run"])
CAUSE = re.compile("damaged|truncated|missing|digest|not an image archive|manifest")
COMPRESSORS = {
    "plain": bytes,
    "gzip": lambda data: gzip.compress(data, mtime=0),
    "zstd": zstd.compress,
}


def hex_digest(data: bytes) -> str:
    return digest_of(data).removeprefix("sha256:")


def docker_files() -> dict[str, bytes]:
    config_name = f"{hex_digest(IMAGE.config)}.json"
    manifest = [{"Config": config_name, "RepoTags": [NAME], "Layers": ["0/layer.tar"]}]
    return {
        config_name: IMAGE.config,
        "0/layer.tar": gzip.decompress(IMAGE.blobs[0]),
        "manifest.json": json.dumps(manifest).encode(),
    }


def oci_files() -> dict[str, bytes]:
    annotations = {"org.opencontainers.image.ref.name": NAME}
    descriptor = describe(IMAGE.manifest, f"{OCI}.manifest.v1+json", annotations=annotations)
    files = {"index.json": json.dumps({"manifests": [descriptor]}).encode()}
    for blob in (IMAGE.manifest, IMAGE.config, *IMAGE.blobs):
        files[f"blobs/sha256/{hex_digest(blob)}"] = blob
    return files


def tar_of(files: dict[str, bytes]) -> bytes:
    return layer(*(Entry(name, data) for name, data in files.items()))


def damaged_copies(archive: bytes) -> dict[str, bytes]:
    generator = random.Random(SEED)
    offsets = [offset for offset, byte in enumerate(archive) if byte]  # most of a tar is padding
    copies = {"empty": b"", "cut after a header": archive[: tarfile.BLOCKSIZE]}
    for offset in generator.sample(offsets, DAMAGES):
        copies[f"cut at {offset}"] = archive[:offset]
    for offset in generator.sample(offsets, DAMAGES):
        corrupted = bytearray(archive)
        corrupted[offset] ^= 1 << generator.randrange(8)
        copies[f"bit flipped at {offset}"] = bytes(corrupted)
    return copies


async def load_error(directory: Path, archive: bytes, *, is_oci: bool = True) -> str | None:
    """Load an archive into a new store, which must then have the whole image or none of it."""
    store = UnpackingStore(directory / "store", REAL_OWNERS)
    store.open(may_share=False)
    path = directory / "archive"
    path.write_bytes(archive)
    message = None
    try:
        # No checksum covers the name in an archive, so the test sets it.
        await archives.load(store, path, platform.machine(), NAME)
    except ImageError as error:
        message = str(error).replace(str(path), "")
    configs = [entry.image.document for entry in store.images()]
    contents = [(store.layer(name) / "motd").read_bytes() for name in store.layers.names()]
    if message is None:
        assert (len(configs), contents) == (1, [CONTENT]), directory.name
        if is_oci:  # in Docker's format, a changed config is an edited one
            assert configs == [json.loads(IMAGE.config)], directory.name
    else:
        assert (configs, contents) == ([], []), directory.name
    assert list(store.path.glob("making/*")) == []
    return message


@pytest.mark.core
@pytest.mark.parametrize("compression", COMPRESSORS)
@pytest.mark.parametrize("make_files", [docker_files, oci_files])
async def test_a_damaged_archive_loads_whole_or_not_at_all(tmp_path, make_files, compression):
    archive = COMPRESSORS[compression](tar_of(make_files()))
    assert await load_error(tmp_path / "intact", archive) is None
    for damage, copy in damaged_copies(archive).items():
        message = await load_error(tmp_path / damage, copy, is_oci=make_files is oci_files)
        assert message is None or CAUSE.search(message), damage


@pytest.mark.sampled
@pytest.mark.parametrize("name", ["manifest.json", "index.json"])
@pytest.mark.parametrize(
    "text",
    [
        "null",
        "[]",
        "{}",
        "[1]",
        "[{}]",
        '[{"Config": 1}]',
        '[{"Config": "manifest.json", "Layers": ["none"]}]',
        '[{"Config": "manifest.json", "RepoTags": ["A B"]}]',
        '{"manifests": [{"annotations": []}]}',
        '{"manifests": [{"annotations": {"io.containerd.image.name": "a"}}]}',
        pytest.param("[" * 100_000, id="nested"),
    ],
)
async def test_a_malformed_list_of_images_is_an_error(tmp_path, name, text):
    assert CAUSE.search(await load_error(tmp_path, tar_of({name: text.encode()})))
