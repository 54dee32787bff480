"""On a Python without zstd, bzip2 and xz, only an archive in such a format is an error."""

import lzma
import os
from compression import zstd

import pytest

from tests.support.image_layers import Entry, archive, layer
from tests.support.local_cluster import PYBERNETES, attempt, run

pytestmark = pytest.mark.needs("root")

BLOCK_MODULES = "import sys; sys.modules.update(_zstd=None, _bz2=None, _lzma=None)"
CONTENT = layer(Entry("a", b"1"))


@pytest.fixture
def lacking(tmp_path):
    """The environment of a Python that lacks the modules."""
    (tmp_path / "site").mkdir()
    (tmp_path / "site/sitecustomize.py").write_text(BLOCK_MODULES)
    return {
        **os.environ,
        "PYTHONPATH": str(tmp_path / "site"),
        "PYBERNETES_DATA_DIR": str(tmp_path / "data"),
        "PYBERNETES_IMAGE_STORE": str(tmp_path / "images"),
    }


def test_a_build_fails_only_for_an_archive_that_needs_a_missing_module(tmp_path, lacking):
    context = tmp_path / "app"
    context.mkdir()
    (context / "Dockerfile").write_text("FROM scratch\nADD Dockerfile p.tar /\n")
    build = (PYBERNETES, "build", "-t", "plain:dev", context)
    (context / "p.tar").write_bytes(CONTENT)
    run(*build, env=lacking)
    for module, package in ((zstd, "libzstd-dev"), (lzma, "liblzma-dev")):
        (context / "p.tar").write_bytes(module.compress(CONTENT))
        result = attempt(*build, env=lacking)
        assert (result.returncode, f"install {package}" in result.stderr) == (1, True)


def test_a_cluster_is_saved_and_copied_with_its_images(tmp_path, lacking):
    def pybernetes(*words):
        return run(PYBERNETES, *words, env=lacking)

    owner = f"--owner={os.getpid()}"
    image_file = tmp_path / "image.tar"
    image_file.write_bytes(archive("app:1", CONTENT))
    try:
        pybernetes("up", "--runtime=process", "--nodes=1", owner)
        pybernetes("load", image_file)
        pybernetes("backup", tmp_path / "b.tar.gz")
        pybernetes("save", tmp_path / "gzip.tar")
        run(PYBERNETES, "save", tmp_path / "zstd.tar", env=lacking | {"PYTHONPATH": ""})
        pybernetes("down", "--purge")
        pybernetes("images", "prune")
        refused = attempt(PYBERNETES, "up", f"--from={tmp_path}/zstd.tar", owner, env=lacking)
        assert "install libzstd-dev" in refused.stderr
        assert "damaged" not in refused.stderr
        pybernetes("up", f"--from={tmp_path}/gzip.tar", owner)
        assert "app:1" in pybernetes("images")
        # The copy has the original's name and keys, but is another cluster.
        refused = attempt(PYBERNETES, "save", tmp_path / "gzip.tar", env=lacking)
        assert "is an archive of another cluster" in refused.stderr
    finally:
        attempt(PYBERNETES, "down", "--purge", env=lacking)
