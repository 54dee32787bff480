"""Validation of the security contexts of pods and containers."""

from typing import Any

import pytest

from pybernetes.machinery import names
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.resources import security
from pybernetes.services.apiserver.core.resources.windows import validate_windows_options
from pybernetes.services.apiserver.core.rules import checks

IDS = "must be between 0 and 2147483647, inclusive"
P = "spec.securityContext"
TYPES = ("Localhost", "RuntimeDefault", "Unconfined")
SYSCTL = (
    "must have at most 253 characters and match regex "
    r"^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"
)
FALSE_AND = "cannot set `allowPrivilegeEscalation` to false and "
CONTRADICTORY = {
    "allowPrivilegeEscalation": False,
    "privileged": True,
    "capabilities": {"add": ["CAP_SYS_ADMIN"]},
}
SECCOMP = "must be set when seccomp type is Localhost"
APP_ARMOR = "must be set when AppArmor type is Localhost"


def container_errors(context: Json, *, host_users: bool = True) -> list[Cause]:
    return list(security.validate_container_security(context, "s", host_users=host_users))


def pod_errors(**spec: Any) -> list[Cause]:
    return list(security.validate_pod_security(spec, "spec"))


@pytest.mark.parametrize(
    ("context", "expected"),
    [
        ({"runAsUser": 0, "runAsGroup": 2**31 - 1, "runAsNonRoot": True, "privileged": True}, []),
        (
            {"runAsUser": -1, "runAsGroup": 2**31},
            [
                checks.invalid("s.runAsUser", -1, IDS),
                checks.invalid("s.runAsGroup", 2**31, IDS),
            ],
        ),
        ({"procMount": "Default"}, []),
        (
            {"procMount": "Unmasked"},
            [
                checks.invalid(
                    "s.procMount", "Unmasked", "`hostUsers` must be false to use `Unmasked`"
                )
            ],
        ),
        (
            {"procMount": "None"},
            [checks.not_supported("s.procMount", "None", ("Default", "Unmasked"))],
        ),
        ({"allowPrivilegeEscalation": False, "capabilities": {"add": ["SYS_ADMIN"]}}, []),
        (
            CONTRADICTORY,
            [
                checks.invalid("s", CONTRADICTORY, FALSE_AND + "`privileged` to true"),
                checks.invalid("s", CONTRADICTORY, FALSE_AND + "`capabilities.Add` CAP_SYS_ADMIN"),
            ],
        ),
        (
            {"windowsOptions": {"gmsaCredentialSpec": ""}, "appArmorProfile": {}},
            [
                checks.invalid(
                    "s.windowsOptions.gmsaCredentialSpec",
                    "",
                    "gmsaCredentialSpec cannot be an empty string",
                ),
                checks.required(
                    "s.appArmorProfile.type", "type is required when appArmorProfile is set"
                ),
            ],
        ),
    ],
)
def test_container_security_context_is_validated(context: Json, expected: list[Cause]) -> None:
    assert container_errors(context) == expected


def test_unmasked_proc_mount_is_allowed_with_host_users_false() -> None:
    assert container_errors({"procMount": "Unmasked"}, host_users=False) == []


@pytest.mark.parametrize(
    ("profile", "expected"),
    [
        ({"type": "RuntimeDefault"}, []),
        ({"type": "Localhost", "localhostProfile": "a/b.json"}, []),
        ({}, [checks.required("{}.type", "type is required when seccompProfile is set")]),
        ({"type": "Own"}, [checks.not_supported("{}.type", "Own", TYPES)]),
        ({"type": "Localhost"}, [checks.required("{}.localhostProfile", SECCOMP)]),
        (
            {"type": "Localhost", "localhostProfile": "/../a"},
            [
                checks.invalid("{}.localhostProfile", "/../a", "must be a relative path"),
                checks.invalid("{}.localhostProfile", "/../a", "must not contain '..'"),
            ],
        ),
        (
            {"type": "Unconfined", "localhostProfile": "a"},
            [
                checks.invalid(
                    "{}.localhostProfile",
                    {"Type": "Unconfined", "LocalhostProfile": "a"},
                    "can only be set when seccomp type is Localhost",
                )
            ],
        ),
    ],
)
def test_seccomp_localhost_profile_is_only_for_type_localhost(
    profile: Json, expected: list[Cause]
) -> None:
    assert_profile_errors("seccompProfile", profile, expected)


@pytest.mark.parametrize(
    ("profile", "expected"),
    [
        ({"type": "Unconfined"}, []),
        ({"type": "Localhost", "localhostProfile": "mine"}, []),
        ({}, [checks.required("{}.type", "type is required when appArmorProfile is set")]),
        ({"type": "Own"}, [checks.not_supported("{}.type", "Own", TYPES)]),
        ({"type": "Localhost"}, [checks.required("{}.localhostProfile", APP_ARMOR)]),
        (
            {"type": "Localhost", "localhostProfile": ""},
            [checks.required("{}.localhostProfile", APP_ARMOR)],
        ),
        (
            {"type": "Localhost", "localhostProfile": " a"},
            [checks.invalid("{}.localhostProfile", " a", "must not be padded with whitespace")],
        ),
        (
            {"type": "Localhost", "localhostProfile": "a" * 4096},
            [checks.too_long("{}.localhostProfile", 4095)],
        ),
        (
            {"type": "RuntimeDefault", "localhostProfile": "a"},
            [
                checks.invalid(
                    "{}.localhostProfile", "a", "can only be set when AppArmor type is Localhost"
                )
            ],
        ),
    ],
)
def test_app_armor_localhost_profile_is_only_for_type_localhost(
    profile: Json, expected: list[Cause]
) -> None:
    assert_profile_errors("appArmorProfile", profile, expected)


def assert_profile_errors(key: str, profile: Json, expected: list[Cause]) -> None:
    """Assert that a container and a pod get the same errors for a profile."""
    for actual, path in (
        (container_errors({key: profile}), f"s.{key}"),
        (pod_errors(securityContext={key: profile}), f"{P}.{key}"),
    ):
        assert actual == [
            Cause(cause.field.replace("{}", path), cause.reason, cause.message)
            for cause in expected
        ]


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({}, []),
        ({"securityContext": {"fsGroup": 1, "supplementalGroups": [0, 5]}}, []),
        (
            {
                "securityContext": {
                    "fsGroup": -1,
                    "runAsUser": -2,
                    "runAsGroup": -3,
                    "supplementalGroups": [1, -4],
                }
            },
            [
                checks.invalid(f"{P}.fsGroup", -1, IDS),
                checks.invalid(f"{P}.runAsUser", -2, IDS),
                checks.invalid(f"{P}.runAsGroup", -3, IDS),
                checks.invalid(f"{P}.supplementalGroups[1]", -4, IDS),
            ],
        ),
        ({"shareProcessNamespace": True}, []),
        (
            {"shareProcessNamespace": True, "hostPID": True},
            [
                checks.invalid(
                    f"{P}.shareProcessNamespace",
                    True,
                    "ShareProcessNamespace and HostPID cannot both be enabled",
                )
            ],
        ),
        (
            {
                "securityContext": {
                    "fsGroupChangePolicy": "Always",
                    "supplementalGroupsPolicy": "Strict",
                    "seLinuxChangePolicy": "MountOption",
                }
            },
            [],
        ),
        (
            {
                "securityContext": {
                    "fsGroupChangePolicy": "a",
                    "supplementalGroupsPolicy": "b",
                    "seLinuxChangePolicy": "c",
                }
            },
            [
                checks.not_supported(f"{P}.fsGroupChangePolicy", "a", ("Always", "OnRootMismatch")),
                checks.not_supported(f"{P}.supplementalGroupsPolicy", "b", ("Merge", "Strict")),
                checks.not_supported(f"{P}.seLinuxChangePolicy", "c", ("MountOption", "Recursive")),
            ],
        ),
    ],
)
def test_pod_security_context_ids_and_policies_are_validated(
    spec: Json, expected: list[Cause]
) -> None:
    assert pod_errors(**spec) == expected


@pytest.mark.parametrize(
    ("names_", "spec", "expected"),
    [
        (("kernel.shm_rmid_forced", "net/ipv4/ip_forward", "a.b-c_d"), {}, []),
        (("",), {}, [checks.required(f"{P}.sysctls[0].name")]),
        (("a..b",), {}, [checks.invalid(f"{P}.sysctls[0].name", "a..b", SYSCTL)]),
        (("a" * 254,), {}, [checks.invalid(f"{P}.sysctls[0].name", "a" * 254, SYSCTL)]),
        (("a.b", "a.b"), {}, [checks.duplicate(f"{P}.sysctls[1].name", "a.b")]),
        *[
            (
                (name,),
                {key: True},
                [
                    checks.invalid(
                        f"{P}.sysctls[0].name", name, f"may not be specified when '{key}' is true"
                    )
                ],
            )
            for name, key in (
                ("net.core.somaxconn", "hostNetwork"),
                ("net/core/somaxconn", "hostNetwork"),
                ("kernel.sem", "hostIPC"),
                ("kernel.shmmax", "hostIPC"),
                ("fs.mqueue.msg_max", "hostIPC"),
            )
        ],
        (("kernel.semaphore", "net.a"), {"hostIPC": True}, []),
        (("kernel.sem",), {"hostNetwork": True}, []),
    ],
)
def test_sysctls_are_validated_and_forbidden_in_host_namespaces(
    names_: tuple[str, ...], spec: Json, expected: list[Cause]
) -> None:
    sysctls = [{"name": name, "value": "1"} for name in names_]
    assert pod_errors(securityContext={"sysctls": sysctls}, **spec) == expected


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"runAsUserName": "CONTOSO\\web user", "gmsaCredentialSpecName": "a.b"}, []),
        ({"gmsaCredentialSpecName": "A"}, list(names.dns1123_subdomain_errors("A"))),
        ({"gmsaCredentialSpec": "a" * 65537}, ["gmsaCredentialSpec size must be under 64 KiB"]),
        ({"runAsUserName": ""}, ["runAsUserName cannot be an empty string"]),
        ({"runAsUserName": "a\n"}, ["runAsUserName cannot contain control characters"]),
        ({"runAsUserName": "a\\b\\c"}, ["runAsUserName cannot contain more than one backslash"]),
        ({"runAsUserName": "a\\"}, ["runAsUserName's User cannot be empty"]),
        (
            {"runAsUserName": "\\a"},
            ["runAsUserName's Domain doesn't match the NetBios nor the DNS format"],
        ),
        (
            {"runAsUserName": "x" * 256 + "\\a"},
            [
                "runAsUserName's Domain length must be under 256 characters",
                "runAsUserName's Domain doesn't match the NetBios nor the DNS format",
            ],
        ),
        (
            {"runAsUserName": "a" * 105},
            ["runAsUserName's User length must not be longer than 104 characters"],
        ),
        (
            {"runAsUserName": ". ."},
            ["runAsUserName's User cannot contain only periods or spaces"],
        ),
        (
            {"runAsUserName": "a@b"},
            ["runAsUserName's User cannot contain the following characters: \"/\\:;|=,+*?<>@[]"],
        ),
    ],
)
def test_windows_options_are_validated(options: Json, expected: list[str]) -> None:
    (key, value), *_ = options.items()
    actual = list(validate_windows_options(options, "w"))
    assert actual == [checks.invalid(f"w.{key}", value, text) for text in expected]


def host_process(value: bool | None) -> Json:
    options = {} if value is None else {"hostProcess": value}
    return {"securityContext": {"windowsOptions": options}}


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({}, []),
        ({"hostUsers": False, "containers": [{}]}, []),
        ({"hostUsers": True, "hostPID": True, "containers": [{"volumeDevices": [{}]}]}, []),
        (
            {
                "hostUsers": False,
                "hostNetwork": True,
                "hostPID": True,
                "hostIPC": True,
                "containers": [{"volumeDevices": [{"name": "a"}]}],
            },
            [
                checks.forbidden(f"spec.{key}", "when `hostUsers` is false")
                for key in ("hostNetwork", "HostPID", "HostIPC", "containers[0].volumeDevices")
            ],
        ),
        (
            {
                "hostNetwork": True,
                **host_process(True),
                "containers": [host_process(None), host_process(True)],
            },
            [],
        ),
        (
            {
                **host_process(True),
                "containers": [host_process(False)],
                "initContainers": [host_process(None)],
            },
            [
                checks.invalid(
                    "spec.containers[0].securityContext.windowsOptions.hostProcess",
                    False,
                    "pod hostProcess value must be identical if both are specified, was true",
                ),
                checks.invalid(
                    "spec",
                    "",
                    "If pod contains any hostProcess containers then all containers must be "
                    "HostProcess containers",
                ),
                checks.invalid(
                    "spec.hostNetwork",
                    False,
                    "hostNetwork must be true if pod contains any hostProcess containers",
                ),
            ],
        ),
    ],
)
def test_host_users_and_host_process_constraints_are_validated(
    spec: Json, expected: list[Cause]
) -> None:
    assert list(security.validate_host_process_and_user_namespace(spec, "spec")) == expected


WINDOWS_OPTIONS = {"windowsOptions": {}}
NOT_LINUX = "windows options cannot be set for a linux pod"
NOT_WINDOWS = "cannot be set for a windows pod"


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({}, []),
        ({"os": {}}, [checks.required("spec.os.name", "cannot be empty")]),
        (
            {"os": {"name": "plan9"}},
            [checks.not_supported("spec.os", "plan9", ("linux", "windows"))],
        ),
        ({"os": {"name": "linux"}, "securityContext": {"fsGroup": 1}}, []),
        (
            {
                "os": {"name": "linux"},
                "securityContext": WINDOWS_OPTIONS,
                "containers": [{"securityContext": WINDOWS_OPTIONS}],
            },
            [
                checks.forbidden(f"{P}.windowsOptions", NOT_LINUX),
                checks.forbidden("spec.containers[0].securityContext.windowsOptions", NOT_LINUX),
            ],
        ),
        (
            {
                "os": {"name": "windows"},
                "securityContext": {**WINDOWS_OPTIONS, "sysctls": []},
                "hostPID": False,
                "containers": [{"securityContext": {"runAsNonRoot": True}}],
            },
            [],
        ),
        (
            {
                "os": {"name": "windows"},
                "securityContext": {"runAsUser": 1, "seLinuxOptions": {}},
                "hostUsers": True,
                "hostIPC": True,
                "shareProcessNamespace": False,
                "containers": [{"securityContext": {"procMount": "Default", "privileged": False}}],
            },
            [
                checks.forbidden(f"{P}.seLinuxOptions", NOT_WINDOWS),
                checks.forbidden("spec.hostUsers", NOT_WINDOWS),
                checks.forbidden("spec.hostIPC", NOT_WINDOWS),
                checks.forbidden("spec.shareProcessNamespace", NOT_WINDOWS),
                checks.forbidden(f"{P}.runAsUser", NOT_WINDOWS),
                checks.forbidden("spec.containers[0].securityContext.privileged", NOT_WINDOWS),
                checks.forbidden("spec.containers[0].securityContext.procMount", NOT_WINDOWS),
            ],
        ),
    ],
)
def test_security_fields_must_suit_the_pod_os(spec: Json, expected: list[Cause]) -> None:
    assert list(security.validate_os(spec, "spec")) == expected
