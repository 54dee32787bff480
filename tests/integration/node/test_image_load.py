"""`pybernetes load`: importing images from archives and from a container engine."""

import gzip
import json
import os
import subprocess
import tarfile
import uuid
from pathlib import Path

import pytest

from pybernetes.cli.main import main
from pybernetes.cluster.spec import ClusterSpec, save
from pybernetes.engine.images.store import Store
from tests.support.image_layers import (
    ARCHITECTURE,
    OCI,
    Entry,
    Image,
    busybox,
    describe,
    digest_of,
    image,
    index,
    layer,
)
from tests.support.requirements import require_runtime

pytestmark = pytest.mark.needs("root", "busybox")

SAMPLE_IMAGE = image(layer(Entry("motd", b"hello")), layer(Entry("other")), Cmd=["run"])


def docker_archive(path: Path, source_image: Image, *names: str) -> Path:
    """Write an archive directory in `docker save` format, with uncompressed layers."""
    path.mkdir()
    layers = [gzip.decompress(each) for each in source_image.blobs]
    for number, each in enumerate(layers):
        (path / str(number)).mkdir()
        (path / str(number) / "layer.tar").write_bytes(each)
    (path / "config.json").write_bytes(source_image.config)
    layer_paths = [f"{number}/layer.tar" for number in range(len(layers))]
    manifest = [{"Config": "config.json", "RepoTags": list(names) or None, "Layers": layer_paths}]
    (path / "manifest.json").write_text(json.dumps(manifest))
    return path


def layout(path: Path, source_image: Image, name: str) -> Path:
    """Write an OCI layout, as buildx and podman do."""
    (path / "blobs" / "sha256").mkdir(parents=True)
    image_index = index({"s390x": image(), ARCHITECTURE: source_image})
    for data in (image_index, source_image.manifest, source_image.config, *source_image.blobs):
        (path / "blobs" / "sha256" / digest_of(data).removeprefix("sha256:")).write_bytes(data)
    annotations = {"org.opencontainers.image.ref.name": name}
    manifests = [describe(image_index, f"{OCI}.index.v1+json", annotations=annotations)]
    (path / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": manifests}))
    return path


def packed(directory: Path, mode: str) -> Path:
    """Pack a directory into a tar file."""
    path = directory.with_suffix(".tar")
    with tarfile.open(path, f"w:{mode}") as tar:
        tar.add(directory, ".")
    return path


@pytest.fixture
def cluster(tmp_path: Path) -> ClusterSpec:
    spec = ClusterSpec(tmp_path / "cluster", runtime="process")
    save(spec)
    return spec


def command(verb: str, cluster: ClusterSpec, *args: str | Path) -> int:
    return main([verb, f"--data-dir={cluster.data_dir}", *map(str, args)])


@pytest.mark.invariant
def test_a_loaded_image_survives_a_reboot(cluster: ClusterSpec, tmp_path: Path) -> None:
    assert command("load", cluster, docker_archive(tmp_path / "saved", SAMPLE_IMAGE, "app:1")) == 0
    rebooted = Store(cluster.image_store)
    (rebooted.layers.path / "boot").write_text("an earlier one")
    rebooted.open()
    assert rebooted.find("docker.io/library/app:1") is not None


@pytest.mark.parametrize("name_format", ["{}.json", "blobs/sha256/{}"])
def test_a_docker_archive_with_an_edited_config_is_loaded(
    cluster: ClusterSpec, tmp_path: Path, name_format: str
) -> None:
    saved = docker_archive(tmp_path / "saved", SAMPLE_IMAGE, "app:1")
    config_name = name_format.format(digest_of(SAMPLE_IMAGE.config).removeprefix("sha256:"))
    (saved / config_name).parent.mkdir(parents=True, exist_ok=True)
    manifest = saved / "manifest.json"
    manifest.write_text(manifest.read_text().replace("config.json", config_name))
    (saved / config_name).write_bytes(SAMPLE_IMAGE.config.replace(b'"run"', b'"edited"'))
    assert command("load", cluster, saved) == 0
    (loaded,) = Store(cluster.image_store).images()
    assert loaded.image.document["config"]["Cmd"] == ["edited"]


@pytest.mark.quick
def test_archives_of_every_kind_are_loaded(
    cluster: ClusterSpec, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    saved = docker_archive(tmp_path / "saved", SAMPLE_IMAGE, "team/app:1", "localhost/app")
    for source in (saved, packed(saved, ""), packed(saved, "gz")):
        assert command("load", cluster, source) == 0
        expected = "Loaded docker.io/team/app:1\nLoaded localhost/app:latest\n"
        output = capsys.readouterr()
        assert output.out == expected
        [warning] = [line for line in output.err.splitlines() if "IfNotPresent" in line]
        assert warning.startswith("Warning: the nodes have localhost/app:latest")
    oci_layout = layout(tmp_path / "layout", SAMPLE_IMAGE, "localhost/other:2")
    assert command("load", cluster, oci_layout, packed(oci_layout, "gz")) == 0
    assert (
        command("load", cluster, docker_archive(tmp_path / "x", SAMPLE_IMAGE), "--as", "third") == 0
    )
    assert command("images", cluster) == 0
    lines = capsys.readouterr().out.splitlines()
    names = ["docker.io/library/third:latest", "docker.io/team/app:1"]
    assert [line.split()[0] for line in lines[-4:]] == [
        *names,
        "localhost/app:latest",
        "localhost/other:2",
    ]
    loaded = Store(cluster.image_store).find("localhost/other:2")
    assert loaded is not None
    layers = [Store(cluster.image_store).layer(each) for each in loaded.layers]
    assert [sorted(os.listdir(each)) for each in layers] == [["other"], ["motd"]]


def test_load_errors_include_the_cause(
    cluster: ClusterSpec, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    broken = docker_archive(tmp_path / "broken", SAMPLE_IMAGE, "app")
    (broken / "0" / "layer.tar").write_bytes(layer(Entry("motd", b"changed")))
    (tmp_path / "text").write_text("no archive")
    (tmp_path / "empty").mkdir()
    for source, message in (
        (docker_archive(tmp_path / "nameless", SAMPLE_IMAGE), "has no name in its archive"),
        (broken, "has the wrong digest sha256:"),
        (tmp_path / "text", "is not an image archive"),
        (tmp_path / "empty", "neither manifest.json nor index.json"),
        ("example.invalid/none", "example.invalid/none is neither a file nor an image"),
    ):
        assert command("load", cluster, source) == 1
        assert message in capsys.readouterr().err


def test_load_with_images_disabled_explains_how_to_enable_them(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    spec = ClusterSpec(tmp_path / "cluster", runtime="process", images="never")
    save(spec)
    assert command("load", spec, docker_archive(tmp_path / "saved", SAMPLE_IMAGE, "app")) == 1
    assert f"up --data-dir {spec.data_dir} --images always" in capsys.readouterr().err


@pytest.mark.docker
def test_image_is_loaded_from_the_docker_engine(
    cluster: ClusterSpec, capsys: pytest.CaptureFixture[str]
) -> None:
    name = f"pybernetes-test/{uuid.uuid4().hex}:dev"
    subprocess.run(["docker", "import", "-", name], input=busybox(), check=True)
    try:
        assert command("load", cluster, name) == 0
    finally:
        subprocess.run(["docker", "image", "rm", name], check=True)
    assert capsys.readouterr().out.endswith(f"Loaded docker.io/{name}\n")
    loaded = Store(cluster.image_store).find(f"docker.io/{name}")
    assert loaded is not None
    assert (Store(cluster.image_store).layer(loaded.layers[0]) / "bin/busybox").stat().st_size > 0


@pytest.mark.parametrize("runtime", [pytest.param("docker", marks=pytest.mark.docker), "cri"])
def test_docker_and_cri_clusters_load_archives_into_their_engine(
    runtime: str, tmp_path: Path, request: pytest.FixtureRequest, capsys: pytest.CaptureFixture[str]
) -> None:
    require_runtime(runtime)
    socket = request.getfixturevalue("containerd") if runtime == "cri" else ""
    spec = ClusterSpec(tmp_path / "cluster", runtime=runtime, cri_socket=socket)
    save(spec)
    name = f"pybernetes-test/{uuid.uuid4().hex}:dev"
    try:
        assert (
            command("load", spec, packed(docker_archive(tmp_path / "x", SAMPLE_IMAGE, name), ""))
            == 0
        )
        assert capsys.readouterr().out in (f"Loaded {name}\n", f"Loaded docker.io/{name}\n")
        if runtime == "docker":
            assert command("load", spec, name, f"--as={name}2") == 0
            subprocess.run(["docker", "image", "rm", f"{name}2"], check=True, capture_output=True)
    finally:
        if runtime == "docker":
            subprocess.run(["docker", "image", "rm", name], check=True, capture_output=True)
    assert command("images", spec) == 1
    assert f"the {runtime} runtime manages this cluster's images" in capsys.readouterr().err


def test_image_with_too_many_layers_for_overlayfs_is_rejected(
    cluster: ClusterSpec, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    source_image = image(*(layer(Entry(f"file-{number}")) for number in range(128)))
    assert command("load", cluster, docker_archive(tmp_path / "deep", source_image, "deep:1")) == 1
    assert "it has 128 layers, and at most 127 can be mounted" in capsys.readouterr().err
