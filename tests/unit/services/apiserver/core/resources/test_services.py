"""Validation of Services, and the fields that a change of type drops."""

from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from tests.support.writes import create, create_errors, set_spec, update, update_errors

SPEC = {"selector": {"app": "web"}, "ports": [{"port": 80}]}
BALANCED_ONLY = "may only be used when `type` is 'LoadBalancer'"
NOT_AN_IP = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"


def service(**spec: Any) -> Json:
    return create("Service", spec={**SPEC, **spec})


def errors(**spec: Any) -> list[str]:
    return create_errors("Service", spec={**SPEC, **spec})


@pytest.mark.parametrize(
    "spec",
    [
        {"clusterIP": "None", "ports": []},
        {"type": "ExternalName", "externalName": "example.com.", "ports": [], "selector": {}},
        {"type": "LoadBalancer", "loadBalancerClass": "a.io/b", "externalTrafficPolicy": "Local"},
        {"sessionAffinity": "ClientIP"},
        {"externalIPs": ["1.2.3.4"], "externalTrafficPolicy": "Local"},
        {"ports": [{"name": "a", "port": 53}, {"name": "b", "port": 53, "protocol": "UDP"}]},
        {"ports": [{"port": 80, "targetPort": "http", "appProtocol": "kubernetes.io/h2c"}]},
        {"trafficDistribution": "PreferSameZone"},
    ],
)
def test_valid_services_of_every_type_are_accepted(spec: Json) -> None:
    assert errors(**spec) == []


@pytest.mark.parametrize(
    ("spec", "messages"),
    [
        ({"type": "Proxy"}, [
            'type: Unsupported value: "Proxy": supported values: "ClusterIP", "ExternalName", '
            '"LoadBalancer", "NodePort"',
        ]),
        ({"type": "NodePort", "clusterIP": "None"}, [
            "clusterIPs[0]: Invalid value: \"None\": may not be set to 'None' for NodePort "
            "services",
        ]),
        ({"type": "ExternalName", "clusterIP": "10.0.0.1"}, [
            "clusterIPs: Forbidden: may not be set for ExternalName services",
            "externalName: Required value",
        ]),
        ({"ports": [{"port": 0, "protocol": "ICMP", "targetPort": "no_port"}]}, [
            "ports[0].port: Invalid value: 0: must be between 1 and 65535, inclusive",
            'ports[0].protocol: Unsupported value: "ICMP": supported values: "SCTP", "TCP", "UDP"',
            'ports[0].targetPort: Invalid value: "no_port": must contain only alpha-numeric '
            "characters (a-z, 0-9), and hyphens (-)",
        ]),
        ({"ports": [{"name": "a", "port": 80}, {"name": "a", "port": 80}]}, [
            'ports[1].name: Duplicate value: "a"',
            'ports[1]: Duplicate value: {"Name":"","Protocol":"TCP","AppProtocol":null,"Port":80,'
            '"TargetPort":0,"NodePort":0}',
        ]),
        ({"type": "NodePort", "ports": [
            {"name": "a", "port": 1, "nodePort": 30000}, {"name": "b", "port": 2, "nodePort": 30000}
        ]}, ["ports[1].nodePort: Duplicate value: 30000"]),
        ({"sessionAffinity": "ClientIP",
          "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 86401}}}, [
            "sessionAffinityConfig.clientIP.timeoutSeconds: Invalid value: 86401: must be greater "
            "than 0 and less than 86400",
        ]),
        ({"clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.2"]}, [
            'clusterIPs: Invalid value: ["10.0.0.2"]: first value must match `clusterIP`',
        ]),
        ({"clusterIP": "10.0.0.1", "ipFamilies": ["IPv6"]}, [
            'clusterIPs[0]: Invalid value: "10.0.0.1": expected an IPv6 value as indicated by '
            "`ipFamilies[0]`",
        ]),
        ({"ipFamilies": ["IPv4", "IPv4"]}, ['ipFamilies[1]: Duplicate value: "IPv4"']),
        ({"externalIPs": ["myip", "127.0.0.1"]}, [
            f'externalIPs[0]: Invalid value: "myip": {NOT_AN_IP}',
            'externalIPs[1]: Invalid value: "127.0.0.1": may not be in the loopback range '
            "(127.0.0.0/8, ::1/128)",
        ]),
        ({"loadBalancerSourceRanges": ["10.0.0.0"], "loadBalancerClass": "a"}, [
            f"LoadBalancerSourceRanges: Forbidden: {BALANCED_ONLY}",
            'LoadBalancerSourceRanges[0]: Invalid value: "10.0.0.0": must be a valid CIDR value, '
            "(e.g. 10.9.8.0/24 or 2001:db8::/64)",
            f"loadBalancerClass: Forbidden: {BALANCED_ONLY}",
        ]),
        ({"externalTrafficPolicy": "Local", "healthCheckNodePort": 31000}, [
            'externalTrafficPolicy: Invalid value: "Local": may only be set for '
            "externally-accessible services",
            "healthCheckNodePort: Invalid value: 31000: may only be set when `type` is "
            "'LoadBalancer' and `externalTrafficPolicy` is 'Local'",
        ]),
        ({"internalTrafficPolicy": "Near", "trafficDistribution": "Random"}, [
            'internalTrafficPolicy: Unsupported value: "Near": supported values: "Cluster", '
            '"Local"',
            'trafficDistribution: Unsupported value: "Random": supported values: "PreferClose", '
            '"PreferSameZone", "PreferSameNode"',
        ]),
    ],
)  # fmt: skip
def test_invalid_service_spec_is_rejected(spec: Json, messages: list[str]) -> None:
    assert errors(**spec) == [f"spec.{each}" for each in messages]


@pytest.mark.parametrize("key", ["ipFamilyPolicy", "internalTrafficPolicy"])
@pytest.mark.parametrize("spec", [{}, {"type": "ExternalName", "externalName": "a.test"}])
def test_an_empty_policy_is_not_an_unset_one(key: str, spec: Json) -> None:
    for found in (
        errors(**spec, **{key: ""}),
        update_errors(service(**spec), set_spec(**{key: ""})),
    ):
        assert [each.partition(":")[0] for each in found] == [f"spec.{key}"]


def test_type_change_drops_fields_that_the_new_type_lacks() -> None:
    load_balancer = service(
        type="LoadBalancer",
        clusterIP="10.0.0.1",
        externalTrafficPolicy="Local",
        healthCheckNodePort=31000,
        ports=[{"port": 80, "nodePort": 30000}],
    )
    cluster_ip_spec = update(load_balancer, set_spec(type="ClusterIP"))["spec"]
    assert cluster_ip_spec["ports"] == [{"port": 80, "protocol": "TCP", "targetPort": 80}]
    assert cluster_ip_spec["clusterIPs"] == ["10.0.0.1"]
    dropped = ("healthCheckNodePort", "allocateLoadBalancerNodePorts", "externalTrafficPolicy")
    assert [key for key in dropped if key in cluster_ip_spec] == []
    external_name = update(load_balancer, set_spec(type="ExternalName", externalName="a.b"))["spec"]
    assert [key for key in ("clusterIP", "clusterIPs", "ipFamilies") if key in external_name] == []


def test_cluster_ip_is_immutable_and_downgrade_needs_single_stack() -> None:
    both = ["10.0.0.1", "fd00::1"]
    dual: Json = {"ipFamilies": ["IPv4", "IPv6"], "ipFamilyPolicy": "PreferDualStack"}
    old = service(clusterIP=both[0])
    old["spec"].update(clusterIPs=both, **dual)
    single: Json = {"clusterIPs": both[:1], "ipFamilies": ["IPv4"]}
    assert update_errors(old, set_spec(**single, ipFamilyPolicy="SingleStack")) == []
    assert update_errors(old, set_spec(**single)) == [
        "spec.ipFamilyPolicy: Invalid value: \"PreferDualStack\": must be 'SingleStack' "
        f"to release the secondary {field}"
        for field in ("cluster IP", "IP family")
    ]
    moved = set_spec(clusterIP="10.0.0.2", clusterIPs=["10.0.0.2"], ipFamilyPolicy="SingleStack")
    assert update_errors(old, moved) == [
        'spec.clusterIPs[0]: Invalid value: ["10.0.0.2"]: may not change once set'
    ]


def test_a_headless_service_with_a_missing_family_needs_its_policy_to_gain_a_selector() -> None:
    old = service(clusterIP="None", selector=None, ipFamilyPolicy="PreferDualStack")
    assert old["spec"]["ipFamilies"] == ["IPv4", "IPv6"]
    assert update_errors(old, set_spec(selector={"app": "web"})) == []
    assert update_errors(old, set_spec(selector={"app": "web"}, ipFamilyPolicy=None)) == [
        'spec.ipFamilies[1]: Invalid value: "IPv6": not configured on this cluster'
    ]


def test_an_update_that_keeps_the_family_settings_passes_although_a_family_is_missing() -> None:
    old = service(clusterIP="None", ipFamilyPolicy="PreferDualStack")
    old["spec"]["ipFamilies"] = ["IPv4", "IPv6"]
    assert update(old, set_spec(ipFamilyPolicy=None))["spec"] == old["spec"]


def test_a_cluster_ip_that_was_set_with_the_type_external_name_is_used_afterwards() -> None:
    change = set_spec(type="ExternalName", externalName="a.b", clusterIP="10.0.0.2", clusterIPs=[])
    external = update(service(clusterIP="10.0.0.1"), change)
    assert update_errors(external, set_spec(externalName="a.c")) == []
    assert update(external, set_spec(type="ClusterIP"))["spec"]["clusterIPs"] == ["10.0.0.2"]


def test_an_update_keeps_node_ports_by_port_name() -> None:
    old = service(type="NodePort", ports=[{"name": "a", "port": 80, "nodePort": 30007}])
    ports = [{"name": "b", "port": 80}, {"name": "a", "port": 81}]
    new = update(old, set_spec(ports=ports))
    assert [port.get("nodePort") for port in new["spec"]["ports"]] == [None, 30007]


def test_load_balancer_class_is_immutable() -> None:
    old = service(type="LoadBalancer", loadBalancerClass="a.io/b")
    assert update_errors(old, set_spec(loadBalancerClass="a.io/c")) == [
        'spec.loadBalancerClass: Invalid value: "a.io/c": may not change once set'
    ]


@pytest.mark.parametrize(
    ("point", "messages"),
    [
        ({"ip": "1.2.3.4"}, []),
        ({"hostname": "a.example.com"}, []),
        ({"ip": "here"}, [f'.ip: Invalid value: "here": {NOT_AN_IP}']),
        ({"ipMode": "VIP"}, [".ipMode: Forbidden: may not be specified when `ip` is not set"]),
        ({"ip": "1.2.3.4", "ipMode": ""}, [
            '.ipMode: Unsupported value: "": supported values: "Proxy", "VIP"',
        ]),
        ({"hostname": "1.2.3.4"}, [
            '.hostname: Invalid value: "1.2.3.4": must be a DNS name, not an IP address',
        ]),
    ],
)  # fmt: skip
def test_load_balancer_ingress_status_is_validated(point: Json, messages: list[str]) -> None:
    def report(new: Json) -> None:
        new["status"] = {"loadBalancer": {"ingress": [point]}}

    path = "status.loadBalancer.ingress"
    actual = update_errors(service(type="LoadBalancer"), report, subresource="status")
    assert actual == [f"{path}[0]{each}" for each in messages]
    assert update_errors(service(), report, subresource="status") == [
        f"{path}: Forbidden: may only be used when `spec.type` is 'LoadBalancer'"
    ]


def test_endpoints_subsets_are_validated() -> None:
    subset = {"addresses": [{"ip": "10.0.0.1"}], "ports": [{"port": 80}]}
    assert create_errors("Endpoints", subsets=[subset]) == []
    path = "subsets[0]"
    assert create_errors("Endpoints", subsets=[{"ports": [{"port": 1}, {"port": 2}]}]) == [
        f"{path}: Required value: must specify `addresses` or `notReadyAddresses`",
        f"{path}.ports[0].name: Required value",
        f"{path}.ports[1].name: Required value",
    ]
    assert create_errors(
        "Endpoints", subsets=[{**subset, "addresses": [{"ip": "169.254.1.1"}]}]
    ) == [
        f'{path}.addresses[0].ip: Invalid value: "169.254.1.1": may not be in the link-local range '
        "(169.254.0.0/16, fe80::/10)"
    ]


def test_external_name_service_has_no_internal_traffic_policy() -> None:
    external = set_spec(type="ExternalName", externalName="example.com")
    assert "internalTrafficPolicy" not in update(service(), external)["spec"]
