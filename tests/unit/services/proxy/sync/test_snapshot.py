"""The routing table snapshot on disk."""

from pathlib import Path

import msgspec

from pybernetes.api.core_v1 import Service
from pybernetes.linux.machine import boot_id
from pybernetes.services.proxy.core.nodes import NodeInfo
from pybernetes.services.proxy.sync import snapshot
from pybernetes.services.proxy.sync.snapshot import Entry, Observed, Update, Writer

NODES = Observed(nodes={"node-1": NodeInfo("10.244.1.1")})


def entry(name: str, address: str = "10.96.0.20") -> Entry:
    tree = {"metadata": {"namespace": "shop", "name": name}, "spec": {"clusterIP": address}}
    return Entry(("shop", name), msgspec.convert(tree, Service), ())


def test_a_table_from_before_a_reboot_is_ignored(tmp_path: Path) -> None:
    Writer(tmp_path).rewrite([], NODES)
    assert snapshot.load(tmp_path) == Update((), NODES)
    file = tmp_path / snapshot.FILE_NAME
    file.write_text(file.read_text().replace(boot_id(), "earlier"))
    assert snapshot.load(tmp_path) is None


def test_updates_are_replayed_up_to_a_truncated_one(tmp_path: Path) -> None:
    writer = Writer(tmp_path)
    deleted = Entry(("shop", "db"), None, ())
    writer.rewrite([entry("web"), entry("db")], Observed())
    writer.append(Update((entry("web", "10.96.0.21"),), NODES))
    writer.append(Update((deleted,)))
    writer.append(Update((entry("late"),)))
    file = tmp_path / snapshot.FILE_NAME
    file.write_bytes(file.read_bytes()[:-5])
    assert snapshot.load(tmp_path) == Update((entry("web", "10.96.0.21"), deleted), NODES)


def test_snapshot_is_compacted_when_updates_double_its_size(tmp_path: Path) -> None:
    writer = Writer(tmp_path)
    file = tmp_path / snapshot.FILE_NAME
    assert not writer.can_append
    entries = tuple(entry(f"web-{number}") for number in range(2_000))
    writer.rewrite(entries, NODES)
    size = file.stat().st_size
    while writer.can_append:
        writer.append(Update(entries[:10]))
    assert round(file.stat().st_size / size, 1) == 2.0
