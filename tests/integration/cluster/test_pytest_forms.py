"""The fixtures accept kubectl's forms, and show the right form for any other."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from pybernetes.api.apps_v1 import Deployment
from pybernetes.pytest import Clusters, Pyb
from tests.integration.cluster.test_snapshots import APP, CRD, custom


@pytest.fixture(scope="module")
def pyb(pyb_factory: Clusters) -> Iterator[Pyb]:
    with pyb_factory(runtime="fake") as cluster:
        pyb = cluster.namespace()
        crd = CRD.replace("PLURAL", "carts").replace("KIND", "Cart, categories: [all]")
        pyb.apply(APP.replace("NAME", "web"), crd, custom("Cart", 1))
        pyb.settle("1m")
        yield pyb


def test_list_takes_several_kinds_and_dicts_of_labels(pyb: Pyb) -> None:
    kinds = [each["kind"] for each in pyb.list("all,pods")]
    assert sorted(kinds) == ["Cart", "Deployment", "Pod", "Pod", "ReplicaSet", "Service"]
    typed = pyb.get(Deployment, "web").spec
    plain = pyb.get("deploy/web")["spec"]
    for selector in ({"app": "web"}, typed.selector, plain["selector"]):
        assert len(pyb.list("pods,rs", selector)) == 3
    assert pyb.list("pods", {"app": 1}) == []


async def test_one_string_names_an_object(pyb: Pyb) -> None:
    aio = pyb.aio
    await aio.apply('{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}}')
    await aio.patch("cm/a", '{"data": {"b": "c"}}')
    await aio.wait("cm/a", "jsonpath={.data.b}=c", timeout_s="1m")
    await aio.delete("cm/a")
    await aio.wait("cm/a", until="--for=delete")
    await aio.pods.set({"app": "web"}, logs="hello")
    await aio.settle()
    assert await aio.logs("svc/web") == "hello\n"
    assert await aio.exec("deploy/web", "--", "head", -1, Path("/a b")) == "head -1 /a b\n"
    assert await aio.address("svc/web", "8080") == await aio.address("web")
    assert (await aio.kubeconfig_of("sa/default")).exists()


def test_a_timeout_leads_with_the_object_and_not_with_its_dependents(pyb: Pyb) -> None:
    with pyb.cluster.namespace() as other:
        [cart] = other.apply(custom("Cart", 1))
        owner = {"apiVersion": "example.com/v1", "kind": "Cart", "name": "a"}
        metadata = {"name": "a", "ownerReferences": [owner | {"uid": cart["metadata"]["uid"]}]}
        spec = {"selector": {"app": "none"}, "ports": [{"port": 8080}]}
        other.apply({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
        with pytest.raises(AssertionError, match=r"(?s)the field is 1\n\nLast observed.*Service"):
            other.wait("cart/a", "jsonpath={.size}=2", timeout_s=1)


WRONG = [
    (lambda pyb: pyb.get("pods"), 'pyb.list("pods", "app=web")'),
    (lambda pyb: pyb.get("pods web"), 'get("deploy", "web")'),
    (lambda pyb: pyb.get("pod", "a", namespace="b"), "in_namespace(name).get(kind, name='')"),
    (lambda pyb: pyb.list(["pods", "svc"]), 'list("pods,svc"'),
    (lambda pyb: pyb.list("nothing"), 'resource type "nothing"'),
    (lambda pyb: pyb.list("pods", "-l app=web"), '{"app": "web"}'),
    (lambda pyb: pyb.list("pods", {"app": "a,b"}), '{"app": "web"}'),
    (lambda pyb: pyb.list("pods", "status.phase=Running"), "--field-selector=status.phase"),
    (lambda pyb: pyb.wait("pods", "app=web", "Ready"), "loop over pyb.list"),
    (lambda pyb: pyb.wait("pod", "a"), '"condition=Ready=False"'),
    (lambda pyb: pyb.wait("pod/a", "Ready", timeout=1), "*, timeout_s=30.0)"),
    (lambda pyb: pyb.settle("soon"), '"2m"'),
    (lambda pyb: pyb.delete("pods", "--all"), "loop over pyb.list"),
    (lambda pyb: pyb.delete("all", "--all"), 'pyb.list("all")'),
    (lambda pyb: pyb.delete(Path("web.yaml")), '"-f", path'),
    (lambda pyb: pyb.patch("deploy/web", "replicas=2"), '{"spec": {"replicas": 2}}'),
    (lambda pyb: pyb.apply("-f", "web.yaml"), 'apply("web.yaml"'),
    (lambda pyb: pyb.apply([{}]), "*others"),
    (lambda pyb: pyb.logs("cart/a"), '"deploy/web"'),
    (lambda pyb: pyb.logs("a", "-c", "main"), "logs(pod, *, container=''"),
    (lambda pyb: pyb.exec("a", "-c", "main", "--", "ls"), 'container="main"'),
    (lambda pyb: pyb.kubectl("get pods -l 'a in (b)'"), "'get', 'pods', '-l', 'a in (b)'"),
    (lambda pyb: pyb.kubectl("apply", stdin={}), "json.dumps"),
    (lambda pyb: pyb.helm(["list"]), "unpack a list with *"),
    (lambda pyb: pyb.address("deploy/web"), '"services/web"'),
    (lambda pyb: pyb.pods.set("deploy/web", ready="never"), '{"app": "web"}'),
]


@pytest.mark.parametrize(("call", "right"), WRONG)
async def test_another_form_shows_the_right_one(pyb: Pyb, call, right: str) -> None:
    with pytest.raises((ValueError, TypeError, LookupError), match=re.escape(right)) as blocking:
        call(pyb)
    with pytest.raises(blocking.type, match=re.escape(right)):
        await call(pyb.aio)
