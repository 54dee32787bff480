"""What a user is told about a connection, as far as they may read its policies."""

import pytest

from pybernetes.services.proxy.core.policy import explanation, model
from pybernetes.services.proxy.core.policy.explanation import Finding, Party
from tests.support.network_policies import app, pod, policy


def end(name, address, *peers):
    policies = [model.parse(*policy("in", app(name), ingress=[{"from": [x]}])) for x in peers]
    return Party(name, "default", pod(name, address)[1].endpoint({}), policies)


WEB = end("web", "10.244.1.2")
TEAM = {"namespaceSelector": {"matchLabels": {"team": "a"}}}
DB = end("db", "10.244.1.3", {"podSelector": app("web")})


@pytest.mark.parametrize(
    ("client", "server", "outcome", "text"),
    [
        (WEB._replace(is_node=True), DB, "allowed", "policies do not apply from a node"),
        (WEB, end("db", "10.244.1.3", {"podSelector": app("x")}), "denied", "no rule matches"),
        (WEB, DB._replace(policies=None), "unknown", "you may not list the NetworkPolicies"),
        (
            WEB._replace(has_namespace_labels=False),
            end("db", "10.244.1.3", TEAM),
            "unknown",
            "depends on labels of namespace default",
        ),
        (
            WEB,
            end("db", "10.244.1.3", {"ipBlock": {"cidr": "10.0.0.0/8"}}),
            "allowed",
            "ingress[0]",
        ),
    ],
)
def test_a_connection_has_an_outcome_and_a_reason(client, server, outcome, text):
    first, *_, last = explanation.format_direct(
        client, explanation.examine(client, server, "TCP", 5)
    )
    assert first == f"web -> db, port 5/TCP: {outcome}"
    assert text in last


@pytest.mark.parametrize(
    ("outcomes", "summary", "groups"),
    [
        ([], "no ready endpoints", []),
        (["denied"] * 4 + ["allowed"], "allowed to 1 of 5 backends", ["0, 1, 2 and 1 more", "4"]),
    ],
)
def test_the_backends_of_a_service_are_grouped_by_their_reasons(outcomes, summary, groups):
    backends = [Finding(f"{n}", "TCP", 5, each, ()) for n, each in enumerate(outcomes)]
    first, *rest = explanation.format_service(WEB, "db", "TCP", 5, backends)
    assert first == f"web -> db, port 5/TCP: {summary}"
    assert [each.partition(", port")[0].strip() for each in rest] == groups
