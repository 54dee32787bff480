"""etcdctl get, put, txn, lease and watch give the same output on our store as on Debian's etcd."""

from collections.abc import Iterator

import pytest

from tests.support.etcdctl import Transcript
from tests.support.side_by_side import Compare, side_by_side

pytestmark = pytest.mark.needs("etcd", "etcdctl")


@pytest.fixture(scope="module")
def compare(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Compare]:
    with side_by_side(tmp_path_factory.mktemp("stores"), members=3) as compare:
        yield compare


def test_get_matches_etcd(compare: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        for key, value in (("b", "1"), ("a", "3"), ("c", "2"), ("ca", "4"), ("b", "5")):
            ctl.run("put", f"get/{key}", value)
        read = ("get", "get/", "--prefix")
        ctl.run("get", "get/a")
        ctl.run("get", "get/none")
        ctl.run("get", "get/a", "get/c")
        ctl.run(*read)
        for target in ("CREATE", "KEY", "MODIFY", "VALUE", "VERSION"):
            for order in ("ASCEND", "DESCEND"):
                ctl.run(*read, f"--sort-by={target}", f"--order={order}", "--limit=3")
        ctl.run(*read, "--keys-only")
        ctl.run(*read, "--print-value-only")
        ctl.run(*read, "--limit=2", "-w", "json")
        ctl.run(*read, "--consistency=s", "--limit=1")
        ctl.run("get", "get/c", "--from-key", "--limit=2")
        ctl.run("--hex", "get", "get/c")
        revision = ctl.run_json("get", "get/b")["header"]["revision"]
        for back in range(6):
            ctl.run(*read, f"--rev={revision - back}", "-w", "fields")
        ctl.run("get", "get/a", f"--rev={revision + 1_000}")
        for invalid in (
            ("get",),
            ("get", "a", "b", "c"),
            ("get", ""),
            ("get", "a", "b", "--prefix"),
            ("get", "a", "--prefix", "--from-key"),
            ("get", "a", "--order=UP"),
            ("get", "a", "--consistency=x"),
        ):
            ctl.run(*invalid)

    compare(scenario)


def test_put_matches_etcd(compare: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        ctl.run("put", "put/a", "1")
        ctl.run("put", "put/a", "2", "--prev-kv")
        ctl.run("put", "put/a", "3", "--prev-kv", "-w", "json")
        ctl.run("put", "put/new", "1", "--prev-kv", "-w", "fields")
        ctl.run("put", "put/typed", stdin="what was typed")
        ctl.run("put", "put/empty", "")
        ctl.run("put", "--", "put/-dash", "-v")
        ctl.run("get", "put/", "--prefix", "-w", "json")
        lease = ctl.run("lease", "grant", "300").split()[1]
        ctl.run("put", "put/a", "leased", f"--lease={lease}")
        ctl.run("put", "put/a", "--ignore-value")
        ctl.run("get", "put/a", "-w", "json")
        ctl.run("put", "put/a", f"--lease={lease}", "--ignore-value")
        ctl.run("put", "put/a", "kept", "--ignore-lease")
        ctl.run("get", "put/a", "-w", "json")
        ctl.run("put", "put/a", "free")
        ctl.run("get", "put/a", "-w", "json")
        for invalid in (
            ("put",),
            ("put", "", "v"),
            ("put", "put/none", "--ignore-value"),
            ("put", "put/none", "v", "--ignore-lease"),
            ("put", "put/a", "v", "--ignore-value"),
            ("put", "put/a", "v", "--lease=12345"),
            ("put", "put/a", "v", "--lease=nonsense"),
            ("put", "put/a", "b", "c"),
        ):
            ctl.run(*invalid)
        ctl.run("put", "put/large", stdin="x" * (2 << 20))
        ctl.run("lease", "revoke", lease)
        ctl.run("get", "put/", "--prefix")

    compare(scenario)


def test_del_matches_etcd(compare: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        for key in "abcdef":
            ctl.run("put", f"del/{key}", key)
        ctl.run("del", "del/a")
        ctl.run("del", "del/a", "--prev-kv")
        ctl.run("del", "del/b", "--prev-kv", "-w", "json")
        ctl.run("del", "del/c", "del/e", "--prev-kv")
        ctl.run("put", "del/c", "again")
        ctl.run("get", "del/c", "-w", "json")
        ctl.run("del", "del/", "--prefix", "-w", "fields")
        ctl.run("del", "del/", "--prefix", "-w", "json")
        ctl.run("put", "zzz", "last")
        ctl.run("del", "zzz", "--from-key", "--prev-kv")
        for invalid in (
            ("del",),
            ("del", ""),
            ("del", "a", "b", "--prefix"),
            ("del", "a", "b", "c"),
        ):
            ctl.run(*invalid)

    compare(scenario)


def test_txn_matches_etcd(compare: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        ctl.run("put", "txn/a", "1")
        ctl.run("put", "txn/a", "2")
        create_revision = ctl.run_json("get", "txn/a")["kvs"][0]["create_revision"]
        put = "put txn/b yes"
        get = "get txn/a\nget txn/ --prefix --limit=1"
        tests = {
            "val": 2,
            "value": 2,
            "ver": 2,
            "version": 2,
            "c": create_revision,
            "create": create_revision,
        }
        for target, value in (
            tests | {"m": create_revision + 1, "mod": create_revision + 1}
        ).items():
            for result in "=<>!":
                compares = f'{target}("txn/a") {result}{"=" if result == "!" else ""} "{value}"'
                ctl.run("txn", stdin=f"{compares}\n\n{put}\n\n{get}\n\n")
        both = 'mod("txn/a") > "0"\nversion("txn/none") = "0"\n\n'
        many = f"{both}put txn/c 1\ndel txn/b --prev-kv\nget txn/c\n\n\n"
        ctl.run("txn", stdin=many)
        ctl.run("txn", "-w", "json", stdin=many)
        ctl.run("txn", "-w", "fields", stdin=many)
        ctl.run("txn", "--interactive", stdin=many)
        ctl.run("txn", stdin="\nput txn/always 1\n\nput txn/never 1\n\n")
        ctl.run("txn", stdin="\n\n\n")
        ctl.run("get", "txn/", "--prefix", "-w", "json")
        for invalid in (
            "nonsense\n\n\n\n",
            'mod("txn/a") = "x"\n\n\n\n',
            "\nput a\n\n\n",
            "\nfly away\n\n\n",
            "\nput txn/a 1\nput txn/a 2\n\n\n",
            "\nput txn/a 1\ndel txn/ --prefix\n\n\n",
            '\nput "" 1\n\n\n',
            "\nget txn/a --rev=100000\n\n\n",
            "\nput txn/a 1 --lease=123\n\n\n",
            "\nput txn/none --ignore-value\n\n\n",
            "\n" + "get a\n" * 129 + "\n\n",
        ):
            ctl.run("txn", stdin=invalid)
        ctl.run("get", "txn/", "--prefix", "-w", "json")

    compare(scenario)


def test_compaction_matches_etcd(compare: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        for number in range(6):
            ctl.run("put", "past/a", str(number))
        ctl.run("put", "past/b", "gone")
        ctl.run("del", "past/b")
        revision = ctl.run_json("get", "past/a")["header"]["revision"]
        ctl.run("compaction", str(revision - 4))
        ctl.run("get", "past/a", f"--rev={revision - 5}")
        ctl.run("get", "past/a", f"--rev={revision - 4}")
        ctl.run("compaction", str(revision - 4))
        ctl.run("compaction", str(revision - 5), "--physical")
        ctl.run("compaction", str(revision + 1))
        ctl.run("compaction", str(revision), "--physical")
        ctl.run("compaction", "0")
        ctl.run("compaction", "-1")
        ctl.run("compaction", "x")
        ctl.run("compaction")
        ctl.run("get", "past/", "--prefix", f"--rev={revision - 1}")
        ctl.run("get", "past/", "--prefix", f"--rev={revision}", "-w", "json")
        ctl.run("txn", stdin=f"\nget past/a --rev={revision - 1}\n\n\n")
        ctl.run("endpoint", "hashkv", "--rev=1")
        ctl.run("watch", "past/a", f"--rev={revision - 2}")

    compare(scenario)


def test_lease_commands_match_etcd(compare: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        first = ctl.run("lease", "grant", "600").split()[1]
        ctl.run("lease", "list")
        ctl.run("put", "lease/a", "v", f"--lease={first}")
        ctl.run("lease", "timetolive", first)
        ctl.run("lease", "timetolive", first, "--keys")
        ctl.run("lease", "timetolive", first, "--keys", "-w", "json")
        ctl.run("lease", "timetolive", first, "--keys", "-w", "fields")
        ctl.run("lease", "keep-alive", "--once", first)
        ctl.run("lease", "keep-alive", "--once", first, "-w", "json")
        with ctl.background("lease", "keep-alive", first) as keep_alive:
            keep_alive.lines(1)
        second = ctl.run("lease", "grant", "600").split()[1]
        ctl.run("put", "lease/b", "v", f"--lease={first}")
        ctl.run("put", "lease/b", "v", f"--lease={second}")
        ctl.run("put", "lease/c", "v", f"--lease={first}")
        ctl.run("put", "lease/c", "v")
        ctl.run("lease", "timetolive", first, "--keys")
        ctl.run("get", "lease/", "--prefix", "-w", "json")
        with ctl.background("lease", "keep-alive", second) as keep_alive:
            keep_alive.lines(1)
            ctl.run("lease", "revoke", first)
        ctl.run("get", "lease/", "--prefix", "--keys-only")
        ctl.run("lease", "revoke", first)
        ctl.run("lease", "timetolive", first, "--keys")
        ctl.run("lease", "timetolive", first, "-w", "json")
        ctl.run("lease", "keep-alive", "--once", first)
        ctl.run("lease", "keep-alive", first)
        ctl.run("lease", "list", "-w", "json")
        ctl.run("lease", "revoke", second, "-w", "json")
        ctl.run("get", "lease/", "--prefix", "--keys-only")
        ctl.run("lease", "list")
        for invalid in (("grant",), ("grant", "x"), ("grant", "9000000001"), ("revoke", "zz")):
            ctl.run("lease", *invalid)

    compare(scenario)


def test_watch_matches_etcd(compare: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        ctl.run("put", "watch/a", "before")
        first = ctl.run_json("get", "watch/a")["kvs"][0]["mod_revision"]
        with (
            ctl.background("watch", "watch/a", f"--rev={first}") as key,
            ctl.background("watch", "watch/", "--prefix", f"--rev={first}", "--prev-kv") as prefix,
            ctl.background("watch", "watch/a", "watch/b", f"--rev={first}", "-w", "json") as range_,
            ctl.background("watch", "watch/b", f"--rev={first}", "-w", "fields") as fields,
        ):
            key.lines(3)
            prefix.lines(3)
            range_.lines(1)
            ctl.run("put", "watch/a", "after")
            key.lines(3)
            prefix.lines(5)
            range_.lines(1)
            ctl.run("put", "watch/b", "other")
            prefix.lines(3)
            fields.lines(11)
            ctl.run("del", "watch/a")
            key.lines(3)
            prefix.lines(4)
            range_.lines(1)
            ctl.run("txn", stdin="\nput watch/a 1\nput watch/b 2\n\n\n")
            key.lines(3)
            prefix.lines(8)
            range_.lines(1)
            fields.lines(11)

    compare(scenario)


def test_interactive_watch_and_watch_exec_match_etcd(compare: Compare) -> None:
    def scenario(ctl: Transcript) -> None:
        revision = ctl.run_json("get", "x")["header"]["revision"]
        with ctl.background("watch", "--interactive") as interactive:
            interactive.write_stdin("watch typed/a\n")
            interactive.write_stdin("nonsense\n")
            interactive.lines(1)
            interactive.write_stdin(f"watch typed/ --prefix --rev={revision} --prev-kv\n")
            interactive.write_stdin("progress\n")
            interactive.lines(2)
            ctl.run("put", "typed/z", "1")
            interactive.lines(3)
        variables = 'env | grep ^ETCD_WATCH | sort; printf "end\\n"'
        first = ctl.run_json("get", "x")["header"]["revision"] + 1
        ctl.run("put", "exec/a", "1")
        ctl.run("del", "exec/a")
        watch = ("watch", "exec/", "--prefix", f"--rev={first}", "--", "sh", "-c", variables)
        with ctl.background(*watch) as running:
            running.lines(15)
            ctl.run("put", "exec/b", "2")
            running.lines(8)
        for invalid in (("watch",), ("watch", "a", "--prefix", "--rev=x")):
            ctl.run(*invalid)

    compare(scenario)
