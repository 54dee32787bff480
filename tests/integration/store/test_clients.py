"""Third-party etcd clients, built on other gRPC libraries, work with our store."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.etcdctl import Transcript
from tests.support.local_etcd import local_etcd
from tests.support.local_store import local_store
from tests.support.requirements import require

PROGRAMS = Path(__file__).with_name("etcd_clients")
CLIENT_TIMEOUT_S = 50
LONG = [pytest.param(each, marks=pytest.mark.long) for each in ("one member", "etcd")]


@pytest.fixture(scope="module", params=["three members", *LONG])
def address(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[str]:
    """Yield a store's address; real etcd validates the programs' expectations."""
    directory = tmp_path_factory.mktemp("store")
    if request.param == "etcd":
        require("etcd")
        with local_etcd(directory) as members:
            yield members[0].listen
        return
    with local_store(directory, members=1 if request.param == "one member" else 3) as store:
        yield store.members[-1].listen


@pytest.mark.parametrize(
    "library",
    ["aetcd", "pyetcd", pytest.param("etcd_client", marks=pytest.mark.needs("etcd-client-py"))],
)
def test_third_party_etcd_client_works(address: str, library: str) -> None:
    result = subprocess.run(
        (sys.executable, PROGRAMS / f"with_{library}.py", *address.split(":")),
        capture_output=True,
        text=True,
        timeout=CLIENT_TIMEOUT_S,
        check=False,
    )
    assert result.returncode == 0, result.stderr


@pytest.mark.needs("etcd", "etcdctl")
def test_make_mirror_copies_keys_to_etcd_and_back(tmp_path: Path) -> None:
    """Mirror keys from our store to etcd and back, which needs list, watch and put."""
    with local_store(tmp_path) as store, local_etcd(tmp_path) as members:
        store_address = store.members[0].listen
        etcd_address = members[0].listen
        store_ctl = Transcript([store_address], tmp_path)
        etcd_ctl = Transcript([etcd_address], tmp_path)
        for number in range(50):
            store_ctl.run("put", f"a/{number:02}", str(number))
        to_etcd = ("make-mirror", etcd_address, "--prefix=a/", "--dest-prefix=b/")
        from_etcd = ("make-mirror", store_address, "--prefix=b/", "--dest-prefix=c/")
        with (
            store_ctl.background(*to_etcd),
            etcd_ctl.background(*from_etcd),
            store_ctl.background("watch", "c/live") as watch,
        ):
            store_ctl.run("put", "a/live", "now")
            watch.lines(3)
        expected = [f"{number}" for number in range(50)] + ["now"]
        copied = store_ctl.run("get", "c/", "--prefix", "--print-value-only").split()
        assert copied == expected
