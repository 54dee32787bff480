"""The mutating admission plugins, in order."""

from collections.abc import Iterator

from ..storage.cache import Caches
from ..writing.admission_chain import Mutating
from .limit_ranger import LimitRanger
from .namespace_lifecycle import OpenNamespaces
from .networking import DefaultIngressClass
from .placement import PodNodeSelector, PodTopologyLabels, TaintNodesByCondition
from .policies import MutatingAdmissionPolicy
from .priority import Priority
from .runtime_class import RuntimeClass
from .service_account import ServiceAccount
from .settings import Settings
from .storage import DefaultStorageClass, StorageObjectInUseProtection
from .tolerations import (
    DefaultTolerationSeconds,
    ExtendedResourceToleration,
    PodTolerationRestriction,
)
from .vertical_scaling import VerticalScaling
from .webhooks import MutatingWebhooks


def mutating_plugins(caches: Caches, settings: Settings) -> Iterator[Mutating]:
    """Yield the mutating plugins. Optional ones are imported only if enabled."""
    enabled = settings.enabled
    if "NamespaceAutoProvision" in enabled:
        from .namespace_presence import NamespaceAutoProvision

        yield NamespaceAutoProvision(caches, settings.make_namespace)
    yield OpenNamespaces(caches)
    yield LimitRanger(caches)
    yield ServiceAccount(caches)
    yield TaintNodesByCondition()
    if "AlwaysPullImages" in enabled:
        from .images import AlwaysPullImages

        yield AlwaysPullImages()
    if "PodNodeSelector" in enabled:
        yield PodNodeSelector(caches, settings.configurations.get("PodNodeSelector") or {})
    yield Priority(caches)
    yield DefaultTolerationSeconds(settings.toleration_s, settings.controlled_toleration_s)
    if "PodTolerationRestriction" in enabled:
        toleration_config = settings.configurations.get("PodTolerationRestriction") or {}
        yield PodTolerationRestriction(caches, toleration_config)
    if "ExtendedResourceToleration" in enabled:
        yield ExtendedResourceToleration()
    yield DefaultStorageClass(caches)
    yield StorageObjectInUseProtection()
    yield RuntimeClass(caches)
    yield DefaultIngressClass(caches)
    yield PodTopologyLabels(caches)
    yield VerticalScaling(caches.of)
    yield MutatingAdmissionPolicy(settings.policies)
    yield MutatingWebhooks(settings.webhooks)
