"""The node's /var/log/pods and /var/log/containers."""

import os
from pathlib import Path

from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.engine.shim.log import Log
from pybernetes.services.nodeagent.core.volumes.kinds import Host
from pybernetes.services.nodeagent.host import log_links
from pybernetes.services.nodeagent.volumes import paths


def start_log(data_dir: Path, attempt: int = 0, name: str = "web", uid: str = "u1") -> Log:
    pod = ObjectMeta(name=name, namespace="shop", uid=uid)
    link = log_links.link_of(data_dir, pod, "main", attempt)
    log_links.add(link, f"{uid}{attempt}")
    return Log(str(data_dir / f"{uid}-{attempt}"), 100, 2, str(link))


def container_links(data_dir: Path) -> list[Path]:
    return sorted((data_dir / "log" / "containers").iterdir())


def test_link_follows_log_rotation(tmp_path: Path) -> None:
    log = start_log(tmp_path)
    log.feed("stdout", b"x" * 100 + b"\n")
    log.feed("stdout", b"next\n")
    log.file.close()
    [link] = container_links(tmp_path)
    assert link.read_text().split()[1:] == ["stdout", "F", "next"]


def test_last_two_runs_stay_linked_until_the_pod_is_removed(tmp_path: Path) -> None:
    for attempt in range(3):
        start_log(tmp_path, attempt).file.close()
    start_log(tmp_path, uid="u2").file.close()
    names = ["web_shop_main-u11.log", "web_shop_main-u12.log", "web_shop_main-u20.log"]
    assert [each.name for each in container_links(tmp_path)] == names
    log_links.remove(tmp_path, "u1")
    assert [each.name for each in container_links(tmp_path)] == names[2:]
    log_links.remove_all(tmp_path)
    assert list((tmp_path / "log").iterdir()) == []


def test_symlink_created_by_a_pod_is_not_followed(tmp_path: Path) -> None:
    outside = tmp_path / "outside" / "main"
    outside.mkdir(parents=True)
    (outside / "0.log").write_text("kept")
    (tmp_path / "log" / "pods").mkdir(parents=True)
    (tmp_path / "log" / "pods" / "shop_web_u1").symlink_to(outside.parent)
    log = start_log(tmp_path)
    log.file.close()
    log_links.renew(Path(log.link), Path(log.path))
    log_links.remove(tmp_path, "u1")
    assert {each.name: each.read_text() for each in outside.iterdir()} == {"0.log": "kept"}


def test_longest_pod_name_is_truncated_to_fit(tmp_path: Path) -> None:
    start_log(tmp_path, name="a" * 253).file.close()
    assert [each.exists() for each in container_links(tmp_path)] == [True]
    log_links.remove(tmp_path, "u1")
    assert container_links(tmp_path) == []


def test_only_kubelet_host_paths_map_to_the_node_data_directory(tmp_path: Path) -> None:
    expected = {
        "/var/log/": tmp_path / "log",
        "/var/log/pods": tmp_path / "log" / "pods",
        "/var/lib/kubelet/device-plugins": tmp_path / "device-plugins",
        "/var": Path("/var"),
    }
    assert {
        path: paths.prepare_host_path(Host("v", path, ""), tmp_path) for path in expected
    } == expected


def test_group_can_read_every_log_file_under_any_umask(tmp_path: Path) -> None:
    previous_umask = os.umask(0o077)
    try:
        log = start_log(tmp_path)
        log.feed("stdout", b"x" * 100 + b"\n")
        log.file.close()
    finally:
        os.umask(previous_umask)
    [link] = container_links(tmp_path)
    files = (link, tmp_path / "u1-0.1")
    directories = (link.parent, *link.resolve().parents[:4])
    assert {file.stat().st_mode & 0o777 for file in files} == {0o640}
    assert {directory.stat().st_mode & 0o777 for directory in directories} == {0o755}
