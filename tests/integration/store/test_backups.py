"""Backups: saved by etcdctl or `pybernetes-store snapshot`, and restored into a new cluster."""

import json
from collections.abc import Iterator
from pathlib import Path
from tempfile import NamedTemporaryFile

import pytest

from tests.support.forked import Forked
from tests.support.local_store import LocalStore, issuer, local_store

pytestmark = pytest.mark.needs("etcdctl")


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalStore]:
    with local_store(tmp_path_factory.mktemp("store"), members=3) as store:
        for number in range(20):
            store.etcdctl("put", f"k{number % 7}", str(number))
        store.etcdctl("compaction", "8")
        store.etcdctl("del", "k1")
        yield store


def run_snapshot(*arguments: str, code: int = 0) -> str:
    """Run `pybernetes-store snapshot` and return its output."""
    with NamedTemporaryFile() as log:
        process = Forked("pybernetes-store", ("snapshot", *arguments), Path(log.name))
        exit_code = process.wait(60)
        output = log.read().decode()
    assert exit_code == code, output
    return output


@pytest.fixture(scope="module")
def backup(store: LocalStore, tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("backup") / "saved"
    output = run_snapshot("save", f"--endpoint={store.members[1].listen}", str(path))
    assert output.startswith("saved revision 22, 6 keys, ")
    LocalStore(store.members[:1]).etcdctl("snapshot", "save", str(path.with_name("by-etcdctl")))
    store.etcdctl("put", "later", "is not in it")
    return path


def restore(store: LocalStore, backup: Path, *flags: str) -> None:
    for member in store.members:
        output = run_snapshot(
            "restore",
            str(backup),
            f"--name={member.name}",
            f"--data-dir={member.directory}",
            *(flag for flag in member.flags if flag.startswith("--initial-cluster=")),
            *flags,
        )
        assert output.startswith(f"restored {member.name} of cluster ")


@pytest.mark.core
def test_etcdctl_and_snapshot_save_produce_equal_backups(backup: Path) -> None:
    saved = backup.with_name("by-etcdctl")
    own_status, etcdctl_status = (
        json.loads(run_snapshot("status", "--json", str(path))) for path in (backup, saved)
    )
    assert etcdctl_status["revision"] == own_status["revision"] == 22
    assert etcdctl_status["hash"] == own_status["hash"]
    assert (own_status["totalKey"], own_status["totalSize"]) == (6, backup.stat().st_size)
    assert backup.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("members", [1, 3])
def test_restored_cluster_resumes_from_the_backup(
    store: LocalStore, backup: Path, tmp_path: Path, members: int
) -> None:
    with local_store(tmp_path, members=members, start=False) as restored:
        restore(restored, backup)
        restored.start()
        assert restored.etcdctl("get", "", "--prefix", "--keys-only").split() == [
            "k0",
            "k2",
            "k3",
            "k4",
            "k5",
            "k6",
        ]
        assert restored.etcdctl("get", "k1", "--rev=20", "--print-value-only") == "15\n"
        original_status = store.members[0].status()
        restored_status = restored.members[-1].status()
        assert original_status is not None
        assert restored_status is not None
        assert restored_status.header.revision == 22
        assert restored_status.header.cluster_id != original_status.header.cluster_id
        restored.etcdctl("put", "k0", "new")
        hashes = json.loads(restored.etcdctl("endpoint", "hashkv", "-w", "json"))
        assert len({response["HashKV"]["hash"] for response in hashes}) == 1
        for member in restored.members:
            member.kill()
        restored.start()
        assert restored.etcdctl("get", "k0", "--print-value-only") == "new\n"


def test_restored_member_without_data_catches_up_from_its_peers(
    backup: Path, tmp_path: Path
) -> None:
    with local_store(tmp_path, members=3, start=False) as restored:
        restore(restored, backup, "--initial-cluster-token=again")
        lost = restored.members[2]
        for path in sorted(lost.directory.rglob("*"), reverse=True):
            path.rmdir() if path.is_dir() else path.unlink()
        lost.flags += ("--initial-cluster-token=again",)
        restored.start()
        single_member = LocalStore([lost])
        assert single_member.etcdctl("get", "k0", "--print-value-only") == "14\n"


def test_restore_with_tls_uses_https_peer_urls(backup: Path, tmp_path: Path) -> None:
    with local_store(tmp_path, certificates=issuer(tmp_path / "pki"), start=False) as restored:
        restore(restored, backup, "--tls")
        restored.start()
        (member,) = json.loads(restored.etcdctl("member", "list", "-w", "json"))["members"]
        assert member["peerURLs"] == [f"https://{restored.members[0].peer_listen}"]
        assert restored.etcdctl("get", "k0", "--print-value-only") == "14\n"


def test_restore_with_bump_revision_and_mark_compacted(backup: Path, tmp_path: Path) -> None:
    with local_store(tmp_path, start=False) as restored:
        restore(restored, backup, "--bump-revision=1000", "--mark-compacted")
        restored.start()
        response = json.loads(restored.etcdctl("get", "k0", "-w", "json"))
        assert response["header"]["revision"] == 1_022
        with pytest.raises(AssertionError, match="required revision has been compacted"):
            restored.etcdctl("get", "k0", "--rev=1021")
        restored.etcdctl("put", "k0", "on")
        assert json.loads(restored.etcdctl("get", "k0", "-w", "json"))["kvs"][0][
            "mod_revision"
        ] == (1_023)


@pytest.mark.parametrize("change", ["cut", "flipped", "no checksum"])
def test_corrupt_backup_is_rejected(backup: Path, tmp_path: Path, change: str) -> None:
    data = bytearray(backup.read_bytes())
    if change == "cut":
        del data[-512:]
    elif change == "flipped":
        data[len(data) // 2] ^= 1
    else:
        del data[-32:]
    damaged = tmp_path / "damaged"
    damaged.write_bytes(data)
    assert str(damaged) in run_snapshot("status", str(damaged), code=1)
    target = tmp_path / "new"
    run_snapshot(
        "restore",
        str(damaged),
        "--name=a",
        "--initial-cluster=a=127.0.0.1:1",
        f"--data-dir={target}",
        code=1,
    )
    assert not target.exists()


def test_restore_does_not_overwrite_an_existing_data_directory(
    backup: Path, store: LocalStore
) -> None:
    target = store.members[0].directory
    output = run_snapshot(
        "restore",
        str(backup),
        "--name=a",
        "--initial-cluster=a=127.0.0.1:1",
        f"--data-dir={target}",
        code=1,
    )
    assert f"{target} exists" in output
