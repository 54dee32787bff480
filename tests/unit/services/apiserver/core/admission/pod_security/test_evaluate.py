"""The Pod Security Standards checks: levels, versions and messages."""

from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.admission.pod_security import evaluate
from pybernetes.services.apiserver.core.admission.pod_security.levels import Level

RESTRICTED_CONTEXT: Json = {
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "runAsNonRoot": True,
    "seccompProfile": {"type": "RuntimeDefault"},
}


def container(name: str = "a", **context: Any) -> Json:
    return {"name": name, "securityContext": {**RESTRICTED_CONTEXT, **context}}


def violations(
    spec: Json, level: str = "baseline", version: str = "latest", **annotations: str
) -> list[str]:
    spec = {"containers": [container()], **spec}
    findings = evaluate.findings(Level(level, version), {"annotations": annotations}, spec)
    return [str(each) for each in findings]


def test_default_pod_passes_baseline_but_not_restricted() -> None:
    assert violations({}, "restricted") == []
    default_spec = {"containers": [{"name": "a"}, {"name": "b"}]}
    assert violations(default_spec) == []
    assert violations({**default_spec, "hostPID": True}, "privileged") == []
    assert violations(default_spec, "restricted") == [
        'allowPrivilegeEscalation != false (containers "a", "b" must set '
        "securityContext.allowPrivilegeEscalation=false)",
        'unrestricted capabilities (containers "a", "b" must set '
        'securityContext.capabilities.drop=["ALL"])',
        'runAsNonRoot != true (pod or containers "a", "b" must set '
        "securityContext.runAsNonRoot=true)",
        'seccompProfile (pod or containers "a", "b" must set securityContext.seccompProfile.type '
        'to "RuntimeDefault" or "Localhost")',
    ]


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        (
            {"containers": [container(capabilities={"add": ["SYS_ADMIN", "CHOWN"]})]},
            'non-default capabilities (container "a" must not include "SYS_ADMIN" in '
            "securityContext.capabilities.add)",
        ),
        (
            {"hostNetwork": True, "hostIPC": True},
            "host namespaces (hostNetwork=true, hostIPC=true)",
        ),
        (
            {"volumes": [{"name": "v", "hostPath": {}}, {"name": "w", "hostPath": {}}]},
            'hostPath volumes (volumes "v", "w")',
        ),
        (
            {"containers": [{"name": "a", "ports": [{"hostPort": 80}, {"hostPort": 443}]}]},
            'hostPort (container "a" uses hostPorts 443, 80)',
        ),
        (
            {"containers": [{"name": "a", "livenessProbe": {"tcpSocket": {"host": "x"}}}]},
            'probe or lifecycle host (container "a" uses probe or lifecycle host "x")',
        ),
        (
            {"initContainers": [container("i", privileged=True)]},
            'privileged (container "i" must not set securityContext.privileged=true)',
        ),
        (
            {"containers": [container(procMount="Unmasked")]},
            'procMount (container "a" must not set securityContext.procMount to "Unmasked")',
        ),
        (
            {
                "securityContext": {"seLinuxOptions": {"type": "x", "user": "u"}},
                "containers": [container(seLinuxOptions={"role": "r"})],
            },
            'seLinuxOptions (pod and container "a" set forbidden securityContext.seLinuxOptions: '
            'type "x"; user may not be set; role may not be set)',
        ),
        (
            {"securityContext": {"seccompProfile": {"type": "Unconfined"}}},
            'seccompProfile (pod must not set securityContext.seccompProfile.type to "Unconfined")',
        ),
        (
            {"securityContext": {"sysctls": [{"name": "kernel.msgmax"}]}},
            "forbidden sysctls (kernel.msgmax)",
        ),
        (
            {"containers": [container(appArmorProfile={"type": "Unconfined"})]},
            'forbidden AppArmor profile (container "a" must not set AppArmor profile type to '
            '"Unconfined")',
        ),
        (
            {"securityContext": {"windowsOptions": {"hostProcess": True}}},
            "hostProcess (pod must not set securityContext.windowsOptions.hostProcess=true)",
        ),
    ],
)
def test_baseline_violations_have_kubernetes_messages(spec: Json, message: str) -> None:
    assert violations(spec) == [message]


def test_restricted_forbids_host_path_volumes_and_root() -> None:
    spec = {
        "volumes": [{"name": "v", "hostPath": {}}, {"name": "w", "emptyDir": {}}],
        "containers": [container(runAsNonRoot=False, runAsUser=0)],
    }
    assert violations(spec, "restricted") == [
        'restricted volume types (volume "v" uses restricted volume type "hostPath")',
        'runAsNonRoot != true (container "a" must not set securityContext.runAsNonRoot=false)',
        'runAsUser=0 (container "a" must not set runAsUser=0)',
    ]
    assert len(violations({**spec, "hostUsers": False}, "restricted")) == 1


@pytest.mark.parametrize(
    ("spec", "since", "until"),
    [
        ({"containers": [{"name": "a", "livenessProbe": {"httpGet": {"host": "x"}}}]}, 34, 99),
        ({"securityContext": {"sysctls": [{"name": "net.ipv4.tcp_rmem"}]}}, 0, 31),
        ({"securityContext": {"seccompProfile": {"type": "Unconfined"}}}, 19, 99),
        ({"hostUsers": False, "containers": [container(procMount="Unmasked")]}, 0, 34),
    ],
)
def test_checks_apply_only_in_their_policy_versions(spec: Json, since: int, until: int) -> None:
    violating_minors = [minor for minor in range(100) if violations(spec, version=f"v1.{minor}")]
    assert (violating_minors[0], violating_minors[-1], len(violating_minors)) == (
        since,
        until,
        until - since + 1,
    )


def test_legacy_apparmor_and_seccomp_annotations_are_checked() -> None:
    key = "container.apparmor.security.beta.kubernetes.io/a"
    assert violations({}, **{key: "unconfined"}) == [
        "forbidden AppArmor profile (annotation must not set AppArmor profile type to "
        f'"{key}="unconfined"")'
    ]
    old = {"seccomp.security.alpha.kubernetes.io/pod": "unconfined"}
    message = 'forbidden annotation seccomp.security.alpha.kubernetes.io/pod="unconfined"'
    assert violations({}, version="v1.18", **old) == [f"seccompProfile ({message})"]
    assert violations({}, version="v1.19", **old) == []
