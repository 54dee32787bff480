"""etcdctl's administration commands print the same for our store as for Debian's etcd."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from pybernetes.testing.ports import free_port
from tests.support.etcdctl import Transcript
from tests.support.side_by_side import Compare, side_by_side
from tests.support.waiting import until

pytestmark = pytest.mark.needs("etcd", "etcdctl")


@pytest.fixture(scope="module")
def compare(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Compare]:
    with side_by_side(tmp_path_factory.mktemp("stores"), members=3) as compare:
        yield compare


@pytest.fixture
def compare_alone(tmp_path: Path) -> Iterator[Compare]:
    with side_by_side(tmp_path) as compare:
        yield compare


def settle(ctl: Transcript) -> None:
    """Wait until membership changes are allowed: etcd requires members to be connected for a while.

    It also rejects adding a member that was removed within the same second.
    """
    url = f"http://127.0.0.1:{free_port()}"
    add = ("member", "add", "first", f"--peer-urls={url}", "--learner", "-w", "json")
    response = until(lambda: ctl.run_unrecorded(*add))
    ctl.run_json("member", "remove", f"{json.loads(response)['member']['ID']:x}")


def test_member_list_endpoint_status_alarm_and_defrag(compare: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        ctl.run("put", "a", "1")
        for style in ("simple", "table", "json", "fields"):
            ctl.run("member", "list", "-w", style)
        ctl.run("endpoint", "status", "-w", "json", ctl.all_endpoints)
        ctl.run("endpoint", "health", "-w", "json")
        ctl.run("endpoint", "hashkv", "-w", "json", ctl.all_endpoints)
        ctl.run("alarm", "list")
        ctl.run("alarm", "disarm")
        ctl.run("defrag", ctl.all_endpoints)
        ctl.run("defrag", "--cluster")
        ctl.run("endpoint", "status", "--cluster", "-w", "json")
        ctl.run("endpoint", "hashkv", "--cluster", "-w", "json")

    compare(scenario)


def test_invalid_membership_changes_are_rejected(compare: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        members = ctl.run_json("member", "list")["members"]
        first = f"{members[0]['ID']:x}"
        settle(ctl)
        url = members[0]["peerURLs"][0]
        ctl.run("member", "remove", "abcdef0123")
        ctl.run("member", "update", "abcdef0123", "--peer-urls=http://127.0.0.1:1")
        ctl.run("member", "promote", "abcdef0123")
        ctl.run("member", "promote", first)
        ctl.run("member", "add", "again", f"--peer-urls={url}")
        ctl.run("member", "update", first, f"--peer-urls={members[1]['peerURLs'][0]}")
        ctl.run("member", "update", first, f"--peer-urls={url}")
        ctl.run("member", "add", "nowhere", "--peer-urls=nonsense")
        ctl.run("member", "add", "nowhere")
        ctl.run("member", "remove", "nonsense")
        ctl.run("move-leader", "abcdef0123", ctl.all_endpoints)
        ctl.run("member", "list", "-w", "json")

    compare(scenario)


def test_learner_is_added_and_removed(compare: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        settle(ctl)
        peer = "--peer-urls=http://127.0.0.1:1"
        response = ctl.run_json("member", "add", "late", peer, "--learner")
        ctl.name_id(response["member"]["ID"], "id of late")
        assert len(ctl.run_json("member", "list")["members"]) == 4
        ctl.run("member", "add", "later", "--peer-urls=http://127.0.0.1:2", "--learner")
        ctl.run("member", "promote", f"{response['member']['ID']:x}")
        ctl.run("member", "remove", f"{response['member']['ID']:x}")
        ctl.run("member", "remove", f"{response['member']['ID']:x}")
        ctl.run("member", "list")

    compare(scenario)


def test_move_leader_transfers_leadership(compare: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        status = ctl.run_json("endpoint", "status", ctl.all_endpoints)
        leader = status[0]["Status"]["leader"]
        transferee = min(
            member["ID"]
            for member in ctl.run_json("member", "list")["members"]
            if member["ID"] != leader
        )
        ctl.name_id(leader, "the leader")
        ctl.name_id(transferee, "its heir")
        ctl.run("move-leader", f"{transferee:x}", ctl.all_endpoints)
        assert (
            ctl.run_json("endpoint", "status", ctl.all_endpoints)[0]["Status"]["leader"]
            == transferee
        )
        ctl.run("put", "moved", "yes")

    compare(scenario)


def test_etcdctl_lock_and_elect_work(compare: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        with ctl.background("lock", "mine") as holder:
            ctl.name_key(holder.line(), "the lock's key")
            ctl.run("get", "mine", "--prefix", "--keys-only")
            with ctl.background("lock", "mine", "echo", "now it is mine") as waiter:
                holder.end()
                waiter.lines(1)
        ctl.run("lock", "other", "--ttl=30", "sh", "-c", "exit 7")
        ctl.run("get", "other", "--prefix")
        ctl.run("lock")
        with ctl.background("elect", "office", "me") as leader:
            ctl.name_key(leader.line(), "the leader's key")
            leader.lines(1)
            with ctl.background("elect", "--listen", "office") as observer:
                observer.lines(2)
                ctl.run("get", "office", "--prefix")
                observer.kill()
        ctl.run("get", "office", "--prefix")
        ctl.run("elect")
        ctl.run("elect", "office")

    compare(scenario)


def test_etcdctl_saves_a_snapshot(compare: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        ctl.run("snapshot", "save", str(ctl.directory / "backup"))
        assert (ctl.directory / "backup").stat().st_size % 512 == 32
        ctl.run("snapshot", "save")
        ctl.run("snapshot", "save", str(ctl.directory / "none" / "backup"))
        ctl.run("snapshot", "save", "a", ctl.all_endpoints)

    compare(scenario)


def test_users_and_roles_are_managed(compare_alone: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        for user in ("root:root", "ann:ann", "bob:bob"):
            ctl.run("user", "add", user)
        ctl.run("user", "add", "ann:ann")
        ctl.run("user", "add", "eve", "--interactive=false", stdin="secret\n")
        ctl.run("user", "add", "plain", "--no-password")
        ctl.run("user", "passwd", "bob", "--interactive=false", stdin="new\n")
        for role in ("root", "reader", "writer", "reader"):
            ctl.run("role", "add", role)
        ctl.run("role", "grant-permission", "reader", "read", "a/", "--prefix")
        ctl.run("role", "grant-permission", "reader", "read", "b", "c")
        ctl.run("role", "grant-permission", "writer", "readwrite", "a/1")
        ctl.run("role", "grant-permission", "writer", "write", "z", "--from-key")
        ctl.run("role", "grant-permission", "none", "read", "a")
        ctl.run("role", "grant-permission", "reader", "fly", "a")
        ctl.run("user", "grant-role", "root", "root")
        ctl.run("user", "grant-role", "ann", "reader")
        ctl.run("user", "grant-role", "ann", "writer")
        ctl.run("user", "grant-role", "ann", "none")
        ctl.run("user", "grant-role", "none", "reader")
        for style in ("simple", "json", "table"):
            ctl.run("user", "list", "-w", style)
            ctl.run("role", "list", "-w", style)
            ctl.run("user", "get", "ann", "-w", style)
        for role in ("reader", "writer", "none"):
            ctl.run("role", "get", role)
            ctl.run("role", "get", role, "-w", "json")
        ctl.run("user", "get", "ann", "--detail")
        ctl.run("user", "get", "none")
        ctl.run("role", "revoke-permission", "reader", "b", "c")
        ctl.run("role", "revoke-permission", "reader", "b", "c")
        ctl.run("user", "revoke-role", "ann", "writer")
        ctl.run("user", "revoke-role", "ann", "writer")
        ctl.run("user", "delete", "eve")
        ctl.run("user", "delete", "eve")
        ctl.run("role", "delete", "writer")
        ctl.run("role", "delete", "writer")
        ctl.run("role", "get", "reader")

    compare_alone(scenario)


def test_auth_enable_enforces_authentication_and_permissions(compare_alone: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        ctl.run("put", "a/0", "before")
        ctl.run("auth", "enable")
        ctl.run("user", "add", "root:root")
        ctl.run("auth", "enable")
        ctl.run("user", "grant-role", "root", "root")
        ctl.run("user", "add", "ann:ann")
        ctl.run("role", "add", "reader")
        ctl.run("role", "grant-permission", "reader", "read", "a/", "--prefix")
        ctl.run("role", "grant-permission", "reader", "readwrite", "a/mine")
        ctl.run("user", "grant-role", "ann", "reader")
        ctl.run("auth", "enable")
        ctl.run("auth", "enable")
        root = "--user=root:root"
        ann = "--user=ann:ann"
        for user in ((), (ann,), (root,), ("--user=ann:wrong",), ("--user=none:x",)):
            for command in (
                ("get", "a/0"), ("get", "a/", "--prefix"), ("get", "", "--from-key"),
                ("put", "a/mine", "1"), ("put", "a/0", "2", "--prev-kv"), ("del", "a/0"),
                ("lease", "list"), ("lease", "grant", "x"), ("member", "list", "-w", "simple"),
                ("user", "list"), ("user", "get", "ann"), ("role", "get", "reader"),
                ("user", "get", "root"), ("role", "list"), ("compaction", "1"),
            ):  # fmt: skip
                ctl.run(*user, *command)
        ctl.run(ann, "defrag")
        ctl.run(root, "defrag")
        ctl.run(ann, "txn", stdin="\nget a/0\nput a/mine 2\n\n\n")
        ctl.run(ann, "txn", stdin="\nget a/0\nput b 2\n\n\n")
        ctl.run(ann, "txn", stdin='mod("b") = "0"\n\nget a/0\n\n\n')
        ctl.run(ann, "watch", "b")
        ctl.run(ann, "user", "passwd", "ann", "--interactive=false", stdin="new\n")
        ctl.run(root, "user", "passwd", "ann", "--interactive=false", stdin="new\n")
        ctl.run(ann, "get", "a/0")
        ctl.run("--user=ann:new", "get", "a/0")
        ctl.run(root, "user", "delete", "root")
        ctl.run(root, "role", "delete", "root")
        ctl.run(root, "user", "revoke-role", "root", "root")
        ctl.run("auth", "disable")
        ctl.run("--user=ann:new", "auth", "disable")
        ctl.run(root, "auth", "disable")
        ctl.run(root, "auth", "disable")
        ctl.run("get", "a/", "--prefix")

    compare_alone(scenario)
