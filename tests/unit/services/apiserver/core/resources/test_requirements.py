"""Validation of container and pod-level resource requests and limits."""

from typing import Any

import pytest

from pybernetes.machinery import names
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.resources.requirements import (
    validate_pod_resources,
    validate_resize_policy,
    validate_resources,
)
from pybernetes.services.apiserver.core.rules import checks

NO_LIMIT = checks.required("r.limits", "Limit must be set for non overcommitable resources")
STANDARD = "must be a standard resource type or fully qualified"


def errors(limits: Json, requests: Json | None = None) -> list[Cause]:
    resources = {"limits": limits, "requests": {} if requests is None else requests}
    return list(validate_resources(resources, "r", {"gpu", "net"}))


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("cpu", []),
        ("ephemeral-storage", []),
        ("example.com/gpu", []),
        ("kubernetes.io/batch", []),
        ("gpu", [STANDARD, "must be a standard resource for containers"]),
        ("pods", ["must be a standard resource for containers"]),
        ("storage", ["must be a standard resource for containers"]),
        ("requests.a.b/gpu", ["doesn't follow extended resource name standard"]),
        (
            "a b",
            [*names.qualified_name_errors("a b"), "must be a standard resource for containers"],
        ),
    ],
)
def test_resource_name_must_be_standard_or_qualified(name: str, expected: list[str]) -> None:
    actual = errors({name: "1"})
    assert actual == [checks.invalid(f"r.limits[{name}]", name, text) for text in expected]


@pytest.mark.parametrize(
    ("limits", "requests", "expected"),
    [
        ({"cpu": "1", "memory": "1Gi"}, {"cpu": "500m", "memory": "1Gi"}, []),
        ({}, {"cpu": "2"}, []),
        (
            {"cpu": "-1"},
            {},
            [checks.invalid("r.limits[cpu]", "-1", "must be greater than or equal to 0")],
        ),
        (
            {"cpu": "1"},
            {"cpu": "1500m"},
            [checks.invalid("r.requests", "1500m", "must be less than or equal to cpu limit of 1")],
        ),
        ({"a.b/gpu": "2"}, {"a.b/gpu": "2"}, []),
        (
            {"a.b/gpu": "2"},
            {"a.b/gpu": "1"},
            [checks.invalid("r.requests", "1", "must be equal to a.b/gpu limit of 2")],
        ),
        ({}, {"a.b/gpu": "1"}, [NO_LIMIT]),
        (
            {"a.b/gpu": "1500m"},
            {},
            [checks.invalid("r.limits[a.b/gpu]", "1500m", "must be an integer")],
        ),
        ({"cpu": "1", "hugepages-2Mi": "4Mi"}, {"hugepages-2Mi": "4Mi"}, []),
        (
            {"hugepages-2Mi": "4Mi"},
            {},
            [checks.forbidden("r", "HugePages require cpu or memory")],
        ),
        (
            {"cpu": "1", "hugepages-2Mi": "3Mi"},
            {},
            [
                checks.invalid(
                    "r.limits[hugepages-2Mi]",
                    "3Mi",
                    "3Mi is not positive integer multiple of hugepages-2Mi",
                )
            ],
        ),
        (
            {"cpu": "1", "hugepages-big": "3Mi"},
            {},
            [
                checks.invalid(
                    "r.limits[hugepages-big]",
                    "3Mi",
                    "3Mi is not positive integer multiple of hugepages-big",
                )
            ],
        ),
        ({}, {"cpu": "1", "hugepages-2Mi": "2Mi"}, [NO_LIMIT]),
    ],
)
def test_requests_must_not_exceed_limits(
    limits: Json, requests: Json, expected: list[Cause]
) -> None:
    assert errors(limits, requests) == expected


@pytest.mark.parametrize(
    ("claims", "expected"),
    [
        ([{"name": "gpu"}, {"name": "net", "request": "fast"}], []),
        ([{"name": "gpu", "request": "a"}, {"name": "gpu", "request": "b"}], []),
        ([{}], [checks.required("r.claims[0]")]),
        ([{"name": "gpu"}, {"name": "gpu"}], [checks.duplicate("r.claims[1]", "gpu")]),
        (
            [{"name": "gpu", "request": "a"}, {"name": "gpu", "request": "a"}],
            [checks.duplicate("r.claims[1]", "gpu/a")],
        ),
        (
            [{"name": "gpu", "request": "a"}, {"name": "gpu"}],
            [checks.duplicate("r.claims[1]", "gpu")],
        ),
        (
            [{"name": "gpu", "request": "A"}],
            [checks.invalid("r.claims[0].request", "A", *names.dns1123_label_errors("A"))],
        ),
        (
            [{"name": "tpu"}],
            [
                checks.not_found(
                    "r.claims[0]",
                    "tpu",
                    "must be one of the names in pod.spec.resourceClaims: gpu, net",
                )
            ],
        ),
    ],
)
def test_resource_claims_must_be_declared_by_the_pod(
    claims: list[Json], expected: list[Cause]
) -> None:
    assert list(validate_resources({"claims": claims}, "r", {"gpu", "net"})) == expected


def test_claim_error_mentions_empty_pod_resource_claims() -> None:
    (error,) = validate_resources({"claims": [{"name": "a"}]}, "r", ())
    text = 'Not found: "a": must be one of the names in pod.spec.resourceClaims which is empty'
    assert error.message == text


@pytest.mark.parametrize(
    ("policies", "restart_policy", "expected"),
    [
        ([("cpu", "NotRequired"), ("memory", "RestartContainer")], "Always", []),
        ([("cpu", "NotRequired")], "Never", []),
        (
            [("cpu", "NotRequired"), ("cpu", "NotRequired")],
            "Always",
            [checks.duplicate("c.resizePolicy[1]", "cpu")],
        ),
        (
            [("gpu", "Maybe")],
            "Always",
            [
                checks.not_supported("c.resizePolicy", "gpu", ("cpu", "memory")),
                checks.not_supported(
                    "c.resizePolicy", "Maybe", ("NotRequired", "RestartContainer")
                ),
            ],
        ),
        (
            [("", "")],
            "Always",
            [checks.required("c.resizePolicy"), checks.required("c.resizePolicy")],
        ),
        (
            [("cpu", "RestartContainer")],
            "Never",
            [
                checks.invalid(
                    "c.resizePolicy",
                    "RestartContainer",
                    "must be 'NotRequired' when pod `restartPolicy` is 'Never'",
                )
            ],
        ),
    ],
)
def test_resize_policy_is_validated_against_the_restart_policy(
    policies: list[tuple[str, str]], restart_policy: str, expected: list[Cause]
) -> None:
    resize_policy = [{"resourceName": name, "restartPolicy": policy} for name, policy in policies]
    assert (
        list(validate_resize_policy({"resizePolicy": resize_policy}, "c", restart_policy))
        == expected
    )


def pod_errors(resources: Json | None, *containers: Json, **spec: Any) -> list[Cause]:
    container_specs = [{"resources": each} for each in containers]
    pod_spec: Json = {"resources": resources, "containers": container_specs, **spec}
    return list(validate_pod_resources(pod_spec, "spec"))


@pytest.mark.parametrize(
    ("resources", "containers", "expected"),
    [
        (None, [{"requests": {"cpu": "9"}}], []),
        ({"requests": {"cpu": "2"}}, [{"requests": {"cpu": "1", "memory": "1Gi"}}] * 2, []),
        ({"claims": []}, [], ["Forbidden: claims may not be set for Resources at pod-level"]),
        (
            {"limits": {"ephemeral-storage": "1"}},
            [],
            [
                'Unsupported value: "ephemeral-storage": supported values: '
                '"cpu", "hugepages-", "memory"'
            ],
        ),
        (
            {"requests": {"cpu": "1"}},
            [{"requests": {"cpu": "700m"}}] * 2,
            [
                'Invalid value: "1": must be greater than or equal to aggregate container '
                "requests of 1400m"
            ],
        ),
        (
            {"limits": {"cpu": "1"}},
            [{"limits": {"cpu": "1"}}, {"limits": {"cpu": "2"}}],
            ['Invalid value: "2": must be less than or equal to pod limits of 1'],
        ),
        (
            {"limits": {"cpu": "1", "hugepages-2Mi": "2Mi"}},
            [{"limits": {"hugepages-2Mi": "2Mi"}}] * 2,
            [
                'Invalid value: "2Mi": must be greater than or equal to aggregate container '
                "limits of 4Mi"
            ],
        ),
    ],
)
def test_pod_level_resources_must_cover_the_containers(
    resources: Json | None, containers: list[Json], expected: list[str]
) -> None:
    assert [each.message for each in pod_errors(resources, *containers)] == expected


def test_pod_level_resource_errors_have_field_paths() -> None:
    actual = pod_errors(
        {"requests": {"cpu": "1"}, "limits": {"cpu": "1"}},
        {"requests": {"cpu": "2"}, "limits": {"cpu": "3"}},
    )
    assert [each.field for each in actual] == [
        "spec.resources.requests[cpu]",
        "spec.resources.containers[0][cpu].limits",
    ]


def test_pod_level_request_must_cover_the_init_container_peak() -> None:
    init_containers = [
        {"resources": {"requests": {"cpu": "2"}}},
        {"resources": {"requests": {"cpu": "1"}}, "restartPolicy": "Always"},
        {"resources": {"requests": {"cpu": "2"}}},
    ]
    main = {"requests": {"cpu": "1"}}
    assert pod_errors({"requests": {"cpu": "3"}}, main, initContainers=init_containers) == []
    (error,) = pod_errors({"requests": {"cpu": "2500m"}}, main, initContainers=init_containers)
    assert error.message.endswith("aggregate container requests of 3")


def test_windows_pod_forbids_pod_level_resources() -> None:
    (error,) = pod_errors({"claims": []}, os={"name": "windows"})
    assert error == checks.forbidden("spec.resources", "may not be set for a windows pod")
