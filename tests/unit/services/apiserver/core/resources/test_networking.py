"""Validation of Ingresses, IngressClasses, NetworkPolicies, IPAddresses and ServiceCIDRs."""

from typing import Any

import pytest

from .conftest import Validator

Tree = dict[str, Any]

BACKEND: Tree = {"service": {"name": "web", "port": {"number": 80}}}
INGRESS: Tree = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "Ingress",
    "spec": {
        "rules": [
            {
                "host": "a.example.com",
                "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": BACKEND}]},
            }
        ]
    },
}
INGRESS_CLASS: Tree = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "IngressClass",
    "spec": {"controller": "example.com/ingress"},
}
POLICY: Tree = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "spec": {"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}], "ports": [{}]}]},
}
ADDRESS: Tree = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "IPAddress",
    "metadata": {"name": "10.96.0.7"},
    "spec": {"parentRef": {"resource": "services", "namespace": "default", "name": "web"}},
}
RANGE: Tree = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "ServiceCIDR",
    "spec": {"cidrs": ["10.96.0.0/16"]},
}
PATH = "spec.rules[0].http.paths[0]"
PEER = "spec.ingress[0].from[0]"
PORT = "spec.ingress[0].ports[0]"
LABEL = (
    "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and "
    "must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used "
    "for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')"
)


@pytest.mark.parametrize(
    ("good", "changes", "messages"),
    [
        (
            INGRESS,
            {"spec": {}},
            ["spec: Invalid value: null: either `defaultBackend` or `rules` must be specified"],
        ),
        (
            INGRESS,
            {f"{PATH}.path": "a//b/..", f"{PATH}.backend": {}},
            [
                f'{PATH}.path: Invalid value: "a//b/..": must be an absolute path',
                f"{PATH}.path: Invalid value: \"a//b/..\": must not contain '//'",
                f"{PATH}.path: Invalid value: \"a//b/..\": cannot end with '/..'",
                f'{PATH}.backend: Invalid value: "": resource or service backend is required',
            ],
        ),
        (
            INGRESS,
            {f"{PATH}.pathType": "Regex"},
            [
                f'{PATH}.pathType: Unsupported value: "Regex": supported values: "Exact", '
                '"ImplementationSpecific", "Prefix"'
            ],
        ),
        (
            INGRESS,
            {f"{PATH}.pathType": None},
            [f"{PATH}.pathType: Required value: pathType must be specified"],
        ),
        (
            INGRESS,
            {f"{PATH}.backend.service": {"name": "1_a", "port": {}}},
            [
                f'{PATH}.backend.service.name: Invalid value: "1_a": {LABEL}',
                f"{PATH}.backend: Required value: port name or number is required",
            ],
        ),
        (
            INGRESS,
            {f"{PATH}.backend.service.port": {"name": "http", "number": 80}},
            [f'{PATH}.backend: Invalid value: "": cannot set both port name & port number'],
        ),
        (
            INGRESS,
            {"spec.rules[0].host": "10.0.0.1"},
            [
                'spec.rules[0].host: Invalid value: "10.0.0.1": must be a DNS name, not an IP '
                "address"
            ],
        ),
        (
            INGRESS,
            {
                "spec.ingressClassName": "new",
                "metadata.annotations": {"kubernetes.io/ingress.class": "old"},
            },
            [
                'annotations.kubernetes.io/ingress.class: Invalid value: "old": must match '
                "`ingressClassName` when both are specified"
            ],
        ),
        (
            INGRESS_CLASS,
            {"spec.controller": "ingress", "spec.parameters": {"kind": "K", "scope": "Namespace"}},
            [
                'spec.controller: Invalid value: "ingress": must be a domain-prefixed path (such '
                'as "acme.io/foo")',
                "spec.parameters.name: Required value",
                "spec.parameters.namespace: Required value: `parameters.scope` is set to "
                "'Namespace'",
            ],
        ),
        (POLICY, {PEER: {}}, [f"{PEER}: Required value: must specify a peer"]),
        (
            POLICY,
            {f"{PEER}.ipBlock": {"cidr": "10.0.0.1/8"}},
            [
                f'{PEER}.ipBlock.cidr: Invalid value: "10.0.0.1/8": must not have bits set beyond '
                "the prefix length",
                f"{PEER}: Forbidden: may not specify both ipBlock and another peer",
            ],
        ),
        (
            POLICY,
            {PEER: {"ipBlock": {"cidr": "10.0.0.0/8", "except": ["11.0.0.0/16", "10.1.0.0/16"]}}},
            [
                f'{PEER}.ipBlock.except[0]: Invalid value: "11.0.0.0/16": must be a strict subset '
                "of `cidr`"
            ],
        ),
        (
            POLICY,
            {PORT: {"port": 90, "endPort": 80}},
            [f"{PORT}.endPort: Invalid value: 80: must be greater than or equal to `port`"],
        ),
        (
            POLICY,
            {PORT: {"endPort": 80}},
            [
                f"{PORT}.endPort: Invalid value: 80: may not be specified when `port` is not "
                "specified"
            ],
        ),
        (
            ADDRESS,
            {"metadata.name": "2001:DB8::1", "spec.parentRef": {"resource": "services"}},
            [
                'metadata.name: Invalid value: "2001:DB8::1": must be in canonical form '
                '("2001:db8::1")',
                "spec.parentRef.name: Required value",
            ],
        ),
        (
            RANGE,
            {"spec.cidrs": ["10.0.0.0/8", "11.0.0.0/8"]},
            [
                'spec.cidrs: Invalid value: ["10.0.0.0/8","11.0.0.0/8"]: may specify no more than '
                "one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64"
            ],
        ),
    ],
)
def test_invalid_object_reports_all_errors_in_order(
    validator: Validator, good: Tree, changes: Tree, messages: list[str]
) -> None:
    assert validator.create_errors(good, {}) == []
    assert validator.create_errors(good, changes) == messages


@pytest.mark.parametrize(
    ("good", "changes", "messages"),
    [
        (
            INGRESS_CLASS,
            {"spec.controller": "example.com/other"},
            ['spec.controller: Invalid value: "example.com/other": field is immutable'],
        ),
        (RANGE, {"spec.cidrs": ["10.96.0.0/16", "fd00::/112"]}, []),
        (
            RANGE,
            {"spec.cidrs": ["10.97.0.0/16"]},
            ['spec.cidrs[0]: Invalid value: "10.97.0.0/16": field is immutable'],
        ),
        (
            ADDRESS,
            {"spec.parentRef.name": "api"},
            [
                'spec.parentRef: Invalid value: {"Group":"","Resource":"services",'
                '"Namespace":"default","Name":"api"}: field is immutable'
            ],
        ),
    ],
)
def test_immutable_fields_cannot_change(
    validator: Validator, good: Tree, changes: Tree, messages: list[str]
) -> None:
    assert validator.update_errors(good, changes) == messages


def test_ingress_status_ips_and_hostnames_are_validated(validator: Validator) -> None:
    ingress_points = [{"ip": "010.0.0.1"}, {"hostname": "10.0.0.1"}, {"ip": "10.0.0.1"}]
    changes = {"status": {"loadBalancer": {"ingress": ingress_points}}}
    assert validator.update_errors(INGRESS, changes, "status") == [
        'status.loadBalancer.ingress[0].ip: Invalid value: "010.0.0.1": must not have leading 0s',
        'status.loadBalancer.ingress[1].hostname: Invalid value: "10.0.0.1": must be a DNS name, '
        "not an IP address",
    ]
