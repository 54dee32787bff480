"""For any set of Ingresses, the gateway refuses the requests that ingress-nginx refuses.

Each protected Ingress allows a network of its own, which shows whose restriction a request gets.
"""

import random
from collections import Counter
from collections.abc import Iterator
from ipaddress import ip_network

import msgspec
import pytest

from pybernetes.api.networking_v1 import Ingress
from pybernetes.formats.http1 import HttpError
from pybernetes.machinery.resource import Json
from pybernetes.services.proxy.core.gateway.messages import Request
from pybernetes.services.proxy.core.gateway.model import Certificate, Rule
from pybernetes.services.proxy.core.gateway.routing import Router
from pybernetes.services.proxy.core.routes.ingress import compile_ingress, merge
from tests.support.nginx_model import Nginx, Server, note
from tests.support.routes import FakeCluster, ingress, ingress_path

SEEDS_PER_TEST = 100
HOSTS = ("a.test", "a.test", "a.test", "b.test", "*.test", "")
REQUEST_HOSTS = ("a.test", "b.test", "c.test", "x.a.test", "alias.org", "10.0.0.1")
PATHS = ("/", "/", "/a", "/a", "/a/", "/ab", "/a/b", "/A", "/b", "/é", "/a%20b", "/a;b")
REGEXES = ("/.*", "/a/.*", "/a(/|$)(.*)", "/a$", "/x|/b", "/[ab]/b", "/a/(?!b)")
SEGMENTS = ("a", "a", "a", "b", "b", "ab", "A", "x", "", "%61", "%C3%A9", "a%20b", "a%2520b")
ODD_SEGMENTS = ("..", ".", "%2e%2e", "a%2Fb", "a%2F", "a;b", "b;x", "a%3Bb", "a%0A", "a%5Cb")
NOTES = (
    (0.15, {"use-regex": "true"}),
    (0.1, {"rewrite-target": "/"}),
    (0.03, {"auth-tls-secret": "shop/ca"}),
    (0.03, {"server-snippet": "deny all;"}),
    (0.04, {"configuration-snippet": "deny all;"}),
    (0.04, {"auth-type": "basic", "auth-secret": "missing"}),
    (0.04, {"proxy-body-size": "invalid"}),
    (0.1, {"server-alias": "alias.org"}),
    (0.05, {"server-alias": "c.test"}),
    (0.1, {"canary": "true"}),
    (0.02, {"canary": "invalid"}),
    (0.05, {"ssl-redirect": "false"}),
)
DEFAULT = Certificate(chain=b"", key=b"")
ALLOWED = "allowlist-source-range"


def generated(rng: random.Random, number: int) -> Json:
    def path() -> Json:
        text = rng.choice(REGEXES if rng.random() < 0.25 else PATHS)
        path_type = rng.choice(("Prefix", "Prefix", "Exact", "ImplementationSpecific"))
        return ingress_path(text, f"web-{rng.randrange(4)}", path_type)

    nginx = {x: y for share, each in NOTES if rng.random() < share for x, y in each.items()}
    if rng.random() < 0.4:
        nginx[ALLOWED] = f"10.{number}.0.0/16"
    tree = ingress(f"{rng.choice('abc')}{number}", "", nginx=nginx)
    created = f"2026-01-0{rng.randint(1, 3)}T00:00:00Z"
    tree["metadata"] |= {"namespace": rng.choice(("shop", "shop-2")), "creationTimestamp": created}
    hosts = rng.choices(HOSTS, k=rng.choice((0, 1, 1, 1, 1, 1, 1, 2)))
    rules = [{"host": x, "http": {"paths": [path(), path()][: rng.randint(1, 2)]}} for x in hosts]
    if rules and rng.random() < 0.05:
        del rules[0]["http"]
    tree["spec"] = {"rules": rules}
    if not rules or rng.random() < 0.25:
        tree["spec"]["defaultBackend"] = path()["backend"]
    if any(hosts) and rng.random() < 0.15:
        tree["spec"]["tls"] = [{"hosts": [each for each in hosts if each]}]
    return tree


def targets(rng: random.Random) -> Iterator[str]:
    yield from ("/", "/a", "/a/b")
    for _ in range(9):
        count = rng.randint(1, 3)
        choices = (ODD_SEGMENTS if rng.random() < 0.2 else SEGMENTS for _ in range(count))
        yield "/" + "/".join(map(rng.choice, choices))


def is_closed(tree: Json) -> bool:
    return bool(note(tree, "configuration-snippet") or note(tree, "auth-secret"))


def is_protected(server: Server) -> bool:
    trees = [each.ingress for each in server.locations if each.ingress]
    return any(note(each, ALLOWED) or is_closed(each) for each in trees)


def forwarding(router: Router, host: str, target: str) -> Rule | None:
    """Return the rule of a request, if a client that it admits reaches a backend."""
    try:
        rule = router.route(Request(b"GET", target.encode(), host.encode(), [], None), None)[0]
    except HttpError:
        return None
    return None if rule.status or rule.redirect or not rule.targets[0].service else rule


def check(nginx: Nginx, trees: Json, host: str, target: str, rule: Rule, *, is_tls: bool) -> str:
    """Assert that a request may be forwarded by `rule`, and return why."""
    server = nginx.server_for(host)
    assert not server.refuses_all, "the host refuses all requests"
    if not server.is_valid or (location := server.locate(target)) is None:
        return "not comparable"
    spec = trees[rule.owner]["spec"]
    tree = location.ingress
    if server.has_certificate and not is_tls and location.service and tree is trees[rule.owner]:
        assert note(tree, "ssl-redirect") == "false", "the host needs HTTPS"
    assert not (tree and is_closed(tree)), "the location refuses all requests"
    if tree and note(tree, ALLOWED):
        allowed = rule.policy and rule.policy.access and rule.policy.access.allowed
        assert allowed == (ip_network(note(tree, ALLOWED)),), "the location is protected"
        return "protected"
    if location.service:
        return "open"
    if is_protected(server):  # nginx responds with 404, so only a path of this host may serve it
        paths = [x for x in spec["rules"] if x["host"] == server.name and "http" in x]
        assert paths, "a protected host falls back to another"
        assert not rule.is_default, "a default backend serves a protected host"
    if rule.is_default and spec["rules"] and not {host, server.name, "*.test"} & _hosts(spec):
        service = "{0.namespace}/{0.name}".format(rule.targets[0].service)
        for each in (x for other in nginx.servers.values() for x in other.locations):
            is_behind_login = each.service == service and note(each.ingress, ALLOWED)
            assert not is_behind_login or _is_alias(nginx, host), (
                "a default backend opens a Service"
            )
    return "served only here"


def _hosts(spec: Json) -> set[str]:
    return {each["host"] for each in spec["rules"]} - {""}


def _is_alias(nginx: Nginx, host: str) -> bool:
    return any(host in each.aliases for each in nginx.servers.values())


def run(seed: int) -> Counter[str]:
    rng = random.Random(seed)
    ingresses = [generated(rng, number) for number in range(rng.randint(1, 5))]
    trees = {"Ingress {namespace}/{name}".format(**each["metadata"]): each for each in ingresses}
    objects = (msgspec.convert(each, Ingress) for each in ingresses)
    compiled = [compile_ingress(each, FakeCluster(), lambda *_: None) for each in objects]
    assert "InternalError" not in {x.reason for each in compiled for x in each.problems}
    ports, problems = merge(compiled, DEFAULT)
    cache = {}
    for some in (rng.sample(compiled, len(compiled) - 1), compiled, compiled[1:]):
        merge(some, DEFAULT, cache)
    again, found = merge(compiled, DEFAULT, cache)
    assert (again, found) == (ports, problems), f"seed {seed}: the history matters"
    nginx = Nginx(ingresses)
    routers = [*map(Router, ports)]
    outcomes = Counter[str]()
    for host in REQUEST_HOSTS:
        for target in targets(rng):
            router = rng.choice(routers)
            if rule := forwarding(router, host, target):
                try:
                    outcomes[
                        check(nginx, trees, host, target, rule, is_tls=router.port.is_tls)
                    ] += 1
                except AssertionError as error:
                    error.add_note(f"seed {seed}: {rule.owner} serves {host}{target}; {ingresses}")
                    raise
    return outcomes


@pytest.mark.core
@pytest.mark.parametrize("first", range(0, 4 * SEEDS_PER_TEST, SEEDS_PER_TEST))
def test_gateway_forwards_no_request_that_ingress_nginx_refuses(first: int) -> None:
    outcomes = sum(map(run, range(first, first + SEEDS_PER_TEST)), Counter())
    assert min(outcomes[each] for each in ("protected", "open", "served only here")) > 100
