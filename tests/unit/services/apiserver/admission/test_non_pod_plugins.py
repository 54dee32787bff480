"""Admission plugins for Ingresses, Services, Events and namespaces, and plugin selection."""

import re
import tracemalloc
from pathlib import Path

import pytest

from pybernetes.component.clock import FakeClock
from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver import admission
from pybernetes.services.apiserver.admission.device_admins import DeviceAdmins
from pybernetes.services.apiserver.admission.event_rate_limit import EventRateLimit
from pybernetes.services.apiserver.admission.namespace_presence import (
    NamespaceAutoProvision,
    NamespaceExists,
)
from pybernetes.services.apiserver.admission.networking import (
    DefaultIngressClass,
    DenyServiceExternalIPs,
)
from pybernetes.services.apiserver.admission.settings import read_configurations
from pybernetes.services.apiserver.core import request_notes
from pybernetes.services.apiserver.core.admission.event_limits import Limit
from pybernetes.services.apiserver.settings import admission_plugins
from pybernetes.services.apiserver.settings.admission_plugins import enabled_plugins
from tests.support.admission import Objects, admitted, rejection_message

INGRESS = ("Ingress", "networking.k8s.io/v1")


def ingress_class(name: str, day: int, *, is_default: bool = True) -> Json:
    key = "ingressclass.kubernetes.io/is-default-class"
    metadata = {
        "name": name,
        "creationTimestamp": f"2026-01-0{day}T00:00:00Z",
        "annotations": {key: str(is_default).lower()},
    }
    return {"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": metadata}


async def test_an_ingress_without_a_class_gets_the_newest_default() -> None:
    objects = Objects(ingress_class("a", 3, is_default=False))
    plugin = DefaultIngressClass(objects)
    assert (await admitted(plugin, *INGRESS))["spec"] == {}
    for name, day in (("old", 1), ("new", 2), ("also-new", 2)):
        objects.put(ingress_class(name, day))
    assert (await admitted(plugin, *INGRESS))["spec"] == {"ingressClassName": "also-new"}
    annotated = {"annotations": {"kubernetes.io/ingress.class": "nginx"}}
    assert (await admitted(plugin, *INGRESS, metadata=annotated))["spec"] == {}


async def test_only_ingresses_of_the_built_in_controller_get_its_warnings() -> None:
    objects = Objects(ingress_class("traefik", 1, is_default=False))
    plugin = DefaultIngressClass(objects)
    metadata = {"annotations": {"nginx.ingress.kubernetes.io/auth-tls-secret": "ca"}}

    async def warnings(name: str | None, **parts: Json) -> str:
        notes = request_notes.begin()
        await admitted(
            plugin, *INGRESS, metadata=metadata, spec={"ingressClassName": name}, **parts
        )
        return "".join(notes.warnings)

    assert "all requests get 403" in await warnings(None)
    assert "all requests get 403" in await warnings("pybernetes", old={})
    assert await warnings("traefik") == ""
    assert 'IngressClass "nginx" does not exist' in await warnings("nginx")
    objects.put(ingress_class("nginx", 2) | {"spec": {"controller": "k8s.io/ingress-nginx"}})
    assert await warnings("nginx") == await warnings(None) == ""


@pytest.mark.parametrize(
    ("name", "valid", "invalid"),
    [
        ("proxy-body-size", " 50M", "50Mi"),
        ("ssl-redirect", "False", "no"),
        ("proxy-read-timeout", "60s", "1m"),
        ("rewrite-target", "/$2", "/$uri"),
        ("denylist-source-range", "", "10.0.0/8"),
    ],
)
async def test_an_invalid_annotation_value_gets_a_warning(
    name: str, valid: str, invalid: str
) -> None:
    key = f"nginx.ingress.kubernetes.io/{name}"
    notes = request_notes.begin()
    for value in (valid, invalid):
        metadata = {"name": "web", "annotations": {key: value}}
        await admitted(DefaultIngressClass(Objects()), *INGRESS, metadata=metadata)
    (warning,) = notes.warnings
    assert warning.startswith(f'annotation "{key}": {invalid!r} ')


async def test_an_update_does_not_give_an_ingress_the_default_class() -> None:
    plugin = DefaultIngressClass(Objects(ingress_class("traefik", 1)))
    assert (await admitted(plugin, *INGRESS, old={"spec": {}}))["spec"] == {}


async def test_existing_external_ips_are_allowed_and_new_ones_denied() -> None:
    plugin = DenyServiceExternalIPs()
    old = {"spec": {"externalIPs": ["1.1.1.1", "2.2.2.2"]}}
    assert not await rejection_message(
        plugin, "Service", old=old, spec={"externalIPs": ["2.2.2.2"]}
    )
    assert await rejection_message(plugin, "Service", spec={"externalIPs": ["2.2.2.2"]}) == (
        'services "web" is forbidden: Use of external IPs is denied by admission control'
    )


async def test_event_rate_limit_rejects_events_over_the_burst() -> None:
    clock = FakeClock()
    limits = [{"type": "Namespace", "qps": 1, "burst": 2}]
    plugin = EventRateLimit({"limits": limits}, clock)
    messages = [await rejection_message(plugin, "Event") for _ in range(3)]
    assert messages == ["", "", "limit reached on type Namespace for key default"]
    clock.advance(1.0)
    assert [bool(await rejection_message(plugin, "Event")) for _ in range(2)] == [False, True]
    with pytest.raises(ValueError, match=r"limits\[0\].burst: Invalid value: 0: must be positive"):
        EventRateLimit({"limits": [{"type": "User", "qps": 1}]}, clock)


def test_event_rate_limit_does_not_keep_long_keys() -> None:
    limit = Limit({"type": "SourceAndObject", "qps": 1, "burst": 1})
    padding = "x" * 100_000
    tracemalloc.start()
    try:
        accepted = [limit.try_accept(f"{padding}{number % 20}", 0) for number in range(40)]
        assert tracemalloc.get_traced_memory()[0] < len(padding)
    finally:
        tracemalloc.stop()
    assert accepted == [True] * 20 + [False] * 20


async def test_missing_namespace_is_rejected_or_auto_provisioned() -> None:
    created = []

    async def create(name: str) -> None:
        created.append(name)

    assert (
        await rejection_message(NamespaceExists(Objects()), "Pod")
        == 'namespaces "default" not found'
    )
    await admitted(NamespaceAutoProvision(Objects(), create), "Pod")
    assert created == ["default"]


def test_plugins_are_enabled_and_disabled_by_name() -> None:
    plugins = enabled_plugins(("AlwaysPullImages",), ("Priority",))
    assert "AlwaysPullImages" in plugins
    assert "Priority" not in plugins
    assert "PodSecurity" in plugins
    assert "AlwaysDeny" not in plugins
    with pytest.raises(ValueError, match='enable-admission-plugins plugin "Pod" is unknown'):
        enabled_plugins(("Pod",), ())
    with pytest.raises(ValueError, match=r"\[Priority\] in enable-admission-plugins and"):
        enabled_plugins(("Priority",), ("Priority",))


def test_admission_configuration_file_configures_plugins(tmp_path: Path) -> None:
    (tmp_path / "limits.yaml").write_text("limits: [{type: Server, qps: 1, burst: 1}]")
    path = tmp_path / "admission.yaml"
    path.write_text("""
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
- {name: EventRateLimit, path: limits.yaml}
- {name: PodSecurity, configuration: {defaults: {enforce: baseline}}}
""")
    assert read_configurations(path) == {
        "EventRateLimit": {"limits": [{"type": "Server", "qps": 1, "burst": 1}]},
        "PodSecurity": {"defaults": {"enforce": "baseline"}},
    }
    path.write_text("kind: Pod")
    with pytest.raises(ValueError, match="expected an AdmissionConfiguration"):
        read_configurations(path)


def test_credentials_for_webhooks_are_reported_as_unsupported(tmp_path: Path, capsys) -> None:
    path = tmp_path / "admission.yaml"
    path.write_text("""
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
- {name: MutatingAdmissionWebhook, configuration: {kubeConfigFile: ""}}
- {name: ValidatingAdmissionWebhook, configuration: {kubeConfigFile: /etc/webhooks.yaml}}
""")
    read_configurations(path)
    [line] = capsys.readouterr().err.splitlines()
    assert "kubeConfigFile is not supported" in line
    assert "ValidatingAdmissionWebhook" in line


async def test_device_admin_access_requires_the_namespace_label() -> None:
    objects = Objects({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}})
    plugin = DeviceAdmins(objects)
    claim_kind = ("ResourceClaim", "resource.k8s.io/v1")
    admin_request = {"deviceClassName": "gpu", "adminAccess": True}
    spec = {"devices": {"requests": [{"name": "a", "exactly": admin_request}]}}
    message = await rejection_message(plugin, *claim_kind, spec=spec)
    assert message.endswith(
        "spec.devices.requests[0].adminAccess: Forbidden: admin access to devices requires the "
        "`resource.kubernetes.io/admin-access: true` label on the containing namespace"
    )
    labels = {"resource.kubernetes.io/admin-access": "true"}
    meta = {"name": "default", "labels": labels}
    objects.put({"apiVersion": "v1", "kind": "Namespace", "metadata": meta})
    assert not await rejection_message(plugin, *claim_kind, spec=spec)


async def test_admin_access_is_not_allocated_in_a_namespace_without_the_label() -> None:
    objects = Objects({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}})
    plugin = DeviceAdmins(objects)
    claim_kind = ("ResourceClaim", "resource.k8s.io/v1")
    status = {"allocation": {"devices": {"results": [{"adminAccess": True}]}}}
    message = await rejection_message(
        plugin, *claim_kind, old={}, subresource="status", status=status
    )
    assert "status.allocation.devices.results[0].adminAccess: Forbidden" in message
    allocated = {"status": status}
    assert not await rejection_message(
        plugin, *claim_kind, old=allocated, subresource="status", status=status
    )


def test_every_plugin_can_be_enabled() -> None:
    """The chain silently drops a plugin whose name is missing from the selection."""
    sources = (path.read_text() for path in Path(admission.__file__).parent.glob("*.py"))
    names = {name for text in sources for name in re.findall(r'^    name = "(\w+)"', text, re.M)}
    assert "DeviceAdminAccess" in names
    assert names <= enabled_plugins(sorted(admission_plugins.OFF), ())
