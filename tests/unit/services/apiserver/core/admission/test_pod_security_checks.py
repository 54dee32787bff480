"""The Pod Security Standards checks: levels, versions and messages."""

from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.admission.pod_security import evaluate
from pybernetes.services.apiserver.core.admission.pod_security.levels import Level

GOOD: Json = {
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "runAsNonRoot": True,
    "seccompProfile": {"type": "RuntimeDefault"},
}


def container(name: str = "a", **context: Any) -> Json:
    return {"name": name, "securityContext": {**GOOD, **context}}


def minded(
    spec: Json, level: str = "baseline", version: str = "latest", **annotations: str
) -> list[str]:
    spec = {"containers": [container()], **spec}
    found = evaluate.findings(Level(level, version), {"annotations": annotations}, spec)
    return [str(each) for each in found]


def test_a_careful_pod_is_fine_everywhere_and_a_usual_one_where_little_is_asked() -> None:
    assert minded({}, "restricted") == []
    usual = {"containers": [{"name": "a"}, {"name": "b"}]}
    assert minded(usual) == []
    assert minded({**usual, "hostPID": True}, "privileged") == []
    assert minded(usual, "restricted") == [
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
    ("spec", "said"),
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
def test_the_baseline_keeps_pods_from_their_node(spec: Json, said: str) -> None:
    assert minded(spec) == [said]


def test_a_restricted_pod_has_its_own_volumes_and_is_not_root() -> None:
    spec = {
        "volumes": [{"name": "v", "hostPath": {}}, {"name": "w", "emptyDir": {}}],
        "containers": [container(runAsNonRoot=False, runAsUser=0)],
    }
    assert minded(spec, "restricted") == [
        'restricted volume types (volume "v" uses restricted volume type "hostPath")',
        'runAsNonRoot != true (container "a" must not set securityContext.runAsNonRoot=false)',
        'runAsUser=0 (container "a" must not set runAsUser=0)',
    ]
    assert len(minded({**spec, "hostUsers": False}, "restricted")) == 1


@pytest.mark.parametrize(
    ("spec", "since", "until"),
    [
        ({"containers": [{"name": "a", "livenessProbe": {"httpGet": {"host": "x"}}}]}, 34, 99),
        ({"securityContext": {"sysctls": [{"name": "net.ipv4.tcp_rmem"}]}}, 0, 31),
        ({"securityContext": {"seccompProfile": {"type": "Unconfined"}}}, 19, 99),
        ({"hostUsers": False, "containers": [container(procMount="Unmasked")]}, 0, 34),
    ],
)
def test_checks_have_versions(spec: Json, since: int, until: int) -> None:
    minding = [minor for minor in range(100) if minded(spec, version=f"v1.{minor}")]
    assert (minding[0], minding[-1], len(minding)) == (since, until, until - since + 1)


def test_profiles_were_annotations_once() -> None:
    key = "container.apparmor.security.beta.kubernetes.io/a"
    assert minded({}, **{key: "unconfined"}) == [
        "forbidden AppArmor profile (annotation must not set AppArmor profile type to "
        f'"{key}="unconfined"")'
    ]
    old = {"seccomp.security.alpha.kubernetes.io/pod": "unconfined"}
    said = 'forbidden annotation seccomp.security.alpha.kubernetes.io/pod="unconfined"'
    assert minded({}, version="v1.18", **old) == [f"seccompProfile ({said})"]
    assert minded({}, version="v1.19", **old) == []
