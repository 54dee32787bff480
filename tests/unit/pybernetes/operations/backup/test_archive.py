import gzip
import io
import json
import tarfile
from hashlib import sha256

import msgspec
import pytest

from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.backup import archive
from pybernetes.operations.backup.archive import Backup, Manifest
from pybernetes.rpc.etcd.kv_pb2 import KeyValue

MANIFEST = Manifest(version="1.0", time="2026-01-02T03:04:05Z", machine="m1", revision=7)
KEYS = [KeyValue(key=b"a", value=b"\xff"), KeyValue(key=b"b", lease=5), KeyValue(key=b"c")]


def valid_archive():
    file = io.BytesIO()
    writer = archive.Writer(file, MANIFEST, b"{}")
    writer.add_page(KEYS[:2])
    writer.add_page(KEYS[2:])
    writer.add_leases({5: 60})
    writer.finish()
    return file.getvalue()


def files():
    with tarfile.open(fileobj=io.BytesIO(valid_archive())) as tar:
        return {each.name: tar.extractfile(each).read() for each in tar}


def pack(content, *extra):
    """Return a tar file with correct checksums; `extra` are headers to put before them."""
    content = {name: data for name, data in content.items() if name != "SHA256SUMS"}
    sums = "".join(f"{sha256(data).hexdigest()}  {name}\n" for name, data in content.items())
    blocks = []
    for name, data in {**content, "SHA256SUMS": sums.encode()}.items():
        if name == "SHA256SUMS":
            blocks += [each.tobuf(tarfile.GNU_FORMAT) for each in extra]
        blocks += [header(name, size=len(data)).tobuf(), data, bytes(-len(data) % 512)]
    return b"".join(blocks) + bytes(1024)


def header(name, **fields):
    info = tarfile.TarInfo(name)
    for field, value in fields.items():
        setattr(info, field, value)
    return info


def read(data):
    return archive.read(io.BytesIO(data), "file")


def test_an_archive_round_trips_compressed_or_not():
    expected = Backup(MANIFEST, b"{}", KEYS, {5: 60})
    assert (
        read(valid_archive())
        == read(gzip.decompress(valid_archive()))
        == read(pack(files()))
        == expected
    )


def test_an_archive_is_a_standard_tar_file_with_sha256sums():
    assert files()["SHA256SUMS"].startswith(
        f"{sha256(files()['manifest.json']).hexdigest()}  manifest.json\n".encode()
    )


@pytest.mark.core
@pytest.mark.parametrize("data", [valid_archive(), pack(files())], ids=["gzip", "plain"])
def test_truncation_or_corruption_never_yields_wrong_content(data):
    expected = read(data)
    for offset in range(0, len(data), 1 + len(data) // 700):
        with pytest.raises(ClusterError, match=r"^file: "):
            read(data[:offset])
        try:
            content = read(data[:offset] + bytes([data[offset] ^ 0x10]) + data[offset + 1 :])
        except ClusterError:
            continue
        # the flipped bit was in an ignored field, such as the gzip header's timestamp
        assert content == expected


def manifest(**changes):
    return json.dumps({**json.loads(files()["manifest.json"]), **changes}).encode()


def without(name):
    return {each: data for each, data in files().items() if each != name}


REFUSED = {
    "is empty": b"",
    "not a backup archive": b"apiVersion: v1\n" * 100,
    "starts with 'etc/passwd'": pack({"etc/passwd": b""}),
    "pybernetes-store snapshot restore": b"pybernetes-store snapshot 3\n",
    "format 3, from pybernetes '9'": pack(
        {**files(), "manifest.json": manifest(format=3, version="9")}
    ),
    "revision": pack({**files(), "manifest.json": manifest(revision=2**63)}),
    "control characters": pack({**files(), "manifest.json": manifest(machine="\x1b[2J")}),
    "has '../escape' where": pack({**files(), "../escape": b"x"}),
    "has '/etc/cron.d/x' where": pack({**files(), "/etc/cron.d/x": b"x"}),
    "'link' in the archive is not a regular": pack(
        files(), header("link", type=tarfile.SYMTYPE, linkname="/etc")
    ),
    "'pax' in the archive is not a regular": pack(
        files(), header("pax", type=tarfile.XHDTYPE, size=1 << 40)
    ),
    "over 64 MiB": pack(files(), header("bomb", size=1 << 40)),
    "where store/000001.pb should be": pack(without("store/000001.pb")),
    "where leases.json should be": pack(without("leases.json")),
    "not in order": pack({**files(), "store/000002.pb": files()["store/000001.pb"]}),
    "not a page of keys": pack({**files(), "store/000002.pb": bytes(100)}),
    "does not match the keys": pack({**files(), "leases.json": b"{}"}),
    "do not match SHA256SUMS": pack(files()).replace(b'"m1"', b'"m2"'),
    "unexpected data after": valid_archive() + gzip.compress(bytes(1 << 20)),
}


@pytest.mark.parametrize("message", REFUSED)
def test_unrecognized_newer_or_malicious_archive_is_rejected(message):
    with pytest.raises(ClusterError) as raised:
        read(REFUSED[message])
    assert message in str(raised.value)


def test_frames_are_found_again_up_to_the_limit(monkeypatch):
    monkeypatch.setattr(archive, "FRAMES_MAX", 3)
    frames = [("volumes-1", b"a"), ("layer-1", bytes(512)), ("volumes-1", b"b" * 513)]
    file = io.BytesIO()
    writer = archive.Writer(file, msgspec.structs.replace(MANIFEST, format=2), b"{}")
    writer.add_page(KEYS[:1])
    writer.add_leases({})
    for each in frames:
        writer.add_frame(*each)
    with pytest.raises(ClusterError, match="more than 2 TB"):
        writer.add_frame("volumes-1", b"")
    writer.finish()
    content = file.getvalue()
    places = archive.read(file, "file").parts
    found = [(part, content[at : at + size]) for part in places for at, size in places[part]]
    assert sorted(found) == sorted(frames)
    with pytest.raises(ClusterError, match="decompress it with gunzip"):
        archive.read(io.BytesIO(gzip.compress(content)), "file")
