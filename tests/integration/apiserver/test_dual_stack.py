"""Services with one or two IP families: allocation, and the same results as kube-apiserver."""

import random
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import orjson
import pytest

from tests.support.envtest import Environment, exchange
from tests.support.kube_apiserver import recent_program

SERVICES = "/api/v1/namespaces/default/services"
NETWORKING = "/apis/networking.k8s.io/v1"
IPV4 = "10.0.0.0/16"
IPV6 = "fd00:10::/112"
HISTORIES = 60
FIELDS = ("type", "clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy")
CHOSEN = re.compile(r"10\.0\.(?!0\.)\d+\.\d+|10\.0\.0\.25[56]|fd00:10::[0-9a-f]{3,4}\b")
"""An address that the server chose; the tests request lower ones."""


@pytest.fixture
def ours(tmp_path: Path) -> Iterator[Environment]:
    command = [sys.executable, "-m", "pybernetes", "envtest", "1.34", f"--bin-dir={tmp_path}"]
    assets = Path(subprocess.check_output(command, text=True).strip())
    with Environment(assets / "etcd", assets / "kube-apiserver", tmp_path / "ours") as plane:
        plane.start_etcd()
        yield plane


def service(name: str, **spec: Any) -> dict[str, Any]:
    return {"metadata": {"name": name}, "spec": {"ports": [{"port": 80}], **spec}}


def allocated(request: Callable[..., Any], name: str) -> list[str]:
    items = request("GET", f"{NETWORKING}/ipaddresses")[1]["items"]
    return sorted(x["metadata"]["name"] for x in items if x["spec"]["parentRef"]["name"] == name)


def test_a_cluster_becomes_dual_stack_and_allocates_and_releases_both(ours: Environment) -> None:
    def write(name: str, policy: str, query: str = "") -> tuple[int, list[str]]:
        body = service(name, ipFamilyPolicy=policy)
        status, reply = ours.request("PUT", f"{SERVICES}/{name}{query}", body)
        return status, reply.get("spec", {}).get("clusterIPs", [])

    ours.start_apiserver(f"--service-cluster-ip-range={IPV4}")
    assert write("a", "RequireDualStack") == (422, [])
    _, (first,) = write("a", "PreferDualStack")
    ours.stop("kube-apiserver")
    ours.start_apiserver(f"--service-cluster-ip-range={IPV4},fd00::/127")  # one IPv6 address
    ranges = ours.request("GET", f"{NETWORKING}/servicecidrs/kubernetes")[1]["spec"]["cidrs"]
    assert ranges == [IPV4, "fd00::/127"]
    assert write("a", "RequireDualStack", "?dryRun=All") == (
        200,
        [first, "fd00::"],
    )  # a placeholder
    assert allocated(ours.request, "a") == [first]
    assert write("a", "RequireDualStack") == (200, [first, "fd00::1"])

    ours.stop("kube-apiserver")
    ours.start_apiserver(f"--service-cluster-ip-range={IPV4},fd00::/127")
    assert allocated(ours.request, "a") == [first, "fd00::1"]
    assert (write("b", "RequireDualStack"), allocated(ours.request, "b")) == ((500, []), [])
    assert write("a", "SingleStack") == (200, [first])
    assert write("b", "RequireDualStack")[1][1] == "fd00::1"
    ours.request("DELETE", f"{SERVICES}/b")
    assert allocated(ours.request, "b") == []


def changes(rng: random.Random, four: str, six: str) -> dict[str, Any]:
    """Return some fields of a spec. None omits one, and `first` keeps its first item."""
    choices: dict[str, list[Any]] = {
        "type": ["ClusterIP", "ClusterIP", "NodePort", "ExternalName"],
        "selector": [{"a": "b"}],
        "ipFamilyPolicy": ["SingleStack", "PreferDualStack", "RequireDualStack"] * 2,
        "ipFamilies": [["IPv4"], ["IPv6"], ["IPv4", "IPv6"], ["IPv6", "IPv4"], "first"],
        "clusterIPs": [[four], [six], [four, six], [six, four], ["None"], ["None"], "first"],
        "clusterIP": ["None", four, six],
    }
    count = rng.randint(1, 3)
    return {key: rng.choice([*choices[key], None]) for key in rng.sample(sorted(choices), count)}


def history(request: Callable[..., Any], seed: int, *, checks_addresses: bool) -> Iterator[Any]:
    """Write one Service several times; yield each change with its result.

    No address is requested after its release: kube-apiserver may still report it as allocated.
    An update names its resourceVersion, or kube-apiserver may allocate twice for it.
    """
    rng = random.Random(seed)
    path = f"{SERVICES}/a"
    metadata = {"name": "a"}
    stored: dict[str, Any] = {}
    numbers = range(10 + 4 * seed, 14 + 4 * seed)
    families = [f"10.0.0.{n}" for n in numbers], [f"fd00:10::{n:x}" for n in numbers]
    used: set[str] = set()
    for _ in range(8):
        used.update(held := stored.get("clusterIPs", ()))
        four, six = (next(ip for ip in each if ip in held or ip not in used) for each in families)
        change = changes(rng, four, six)
        spec = {**(stored if rng.random() < 0.7 else {}), "externalName": "a.test"}
        for key, value in change.items():
            spec[key] = spec.get(key, [])[:1] if value == "first" else value
        if spec.get("clusterIPs") and "clusterIP" not in change:
            spec["clusterIP"] = spec["clusterIPs"][0]
        is_moved = bool(stored) and spec.get("clusterIP") not in (None, stored.get("clusterIP"))
        if is_moved and (stored.get("clusterIP") or spec.get("type") == "ExternalName"):
            continue  # invalid; kube-apiserver allocates before it validates, and may then panic
        method, url = ("PUT", path) if stored else ("POST", SERVICES)
        status, reply = request(method, url, {**service("a", **spec), "metadata": metadata})
        if status < 300:
            metadata["resourceVersion"] = reply["metadata"]["resourceVersion"]
            stored = {k: v for k, v in reply["spec"].items() if k in (*FIELDS, "selector")}
        if checks_addresses:
            assert allocated(request, "a") == sorted({*stored.get("clusterIPs", ())} - {"None"})
        text = orjson.dumps(reply.get("message") or [stored.get(key) for key in FIELDS]).decode()
        yield change, status, CHOSEN.sub(lambda found: found[0][:2], text)
    request("DELETE", path)


@pytest.mark.needs("kube-apiserver", "etcd")
@pytest.mark.parametrize("ranges", [f"{IPV4},{IPV6}", f"{IPV6},{IPV4}", IPV4, IPV6])
def test_random_writes_have_the_results_of_kube_apiserver(
    ours: Environment, tmp_path: Path, ranges: str
) -> None:
    peer = recent_program()  # older versions have other messages
    programs = Path(shutil.which("etcd") or ""), Path(peer)
    address = "2001:db8::1" if ranges.startswith(IPV6) else "192.0.2.1"  # only published
    with Environment(*programs, tmp_path / "theirs") as theirs:
        theirs.start_etcd()
        for plane in (ours, theirs):
            plane.start_apiserver(
                f"--service-cluster-ip-range={ranges}", f"--advertise-address={address}"
            )
        with closing(ours.connect()) as own, closing(theirs.connect()) as other:
            for seed in range(HISTORIES):
                expected = list(history(partial(exchange, other), seed, checks_addresses=False))
                found = list(history(partial(exchange, own), seed, checks_addresses=True))
                assert found == expected, seed
