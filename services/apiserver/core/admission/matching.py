"""Matches requests to a webhook or policy: rules, matchPolicy and selectors.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook/predicates and
staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/matching.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from pybernetes.machinery import labels
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass

from .. import trees

ANY: Final = "*"
EXACT: Final = "Exact"
NAMESPACES: Final = ("", "namespaces")
"""The API group and the plural name of the Namespace resource."""

_EXEMPT: Final = frozenset(
    {
        "mutatingadmissionpolicies",
        "mutatingadmissionpolicybindings",
        "mutatingwebhookconfigurations",
        "validatingadmissionpolicies",
        "validatingadmissionpolicybindings",
        "validatingwebhookconfigurations",
    }
)


@dataclass(frozen=True, slots=True)
class RequestTarget:
    """The verb, resource and subresource of a request."""

    verb: str
    """create, update, delete or connect."""
    resource: Resource
    subresource: str = ""


def is_exempt(resource: Resource) -> bool:
    """Return whether a resource bypasses admission, so that a broken configuration can be fixed."""
    return resource.group == "admissionregistration.k8s.io" and resource.plural in _EXEMPT


class Matcher:
    """The parsed rules and selectors of a webhook, or of a policy's matchResources."""

    def __init__(self, config: Json) -> None:
        self._rules = trees.list_at(config, "rules") or trees.list_at(config, "resourceRules")
        # Without rules, matchResources matches every request, and a webhook none.
        is_webhook = "clientConfig" in config
        self._matches_all = not self._rules and not is_webhook
        self._exclude_rules = trees.list_at(config, "excludeResourceRules")
        self._is_exact = config.get("matchPolicy") == EXACT
        self._object_selector = labels.from_label_selector(config.get("objectSelector") or {})
        self.namespaces = labels.from_label_selector(config.get("namespaceSelector") or {})
        """The namespaceSelector. Ignored for cluster-scoped resources other than namespaces."""
        self.has_names = any(map(_resource_names, (*self._rules, *self._exclude_rules)))
        """Whether any rule has resourceNames, so that matching depends on the object's name."""

    def matched(
        self, target: RequestTarget, equivalents: Sequence[Resource], name: str | None = None
    ) -> Resource | None:
        """Return the resource that the request matches as, or None if it does not match.

        `equivalents` are the other versions and groups in which the same objects are served.
        Without `name`, the result tells whether the request could match for some name.
        """
        allowed_equivalents = () if self._is_exact else equivalents
        # While the name is unknown, a rule that excludes only certain names cannot exclude the
        # request.
        exclude_rules = [
            rule for rule in self._exclude_rules if name is not None or not _resource_names(rule)
        ]
        if _find_match(exclude_rules, target, allowed_equivalents, name) is not None:
            return None
        if self._matches_all:
            return target.resource
        return _find_match(self._rules, target, allowed_equivalents, name)

    def selects(self, *objects: Json | None) -> bool:
        """Return whether the objectSelector selects the new object or the old one."""
        if self._object_selector.is_everything:
            return True
        return any(
            self._object_selector.matches(trees.labels_of(obj))
            for obj in objects
            if obj is not None
        )


def in_namespace(target: RequestTarget) -> bool:
    """Return whether a namespaceSelector applies to the request."""
    resource = target.resource
    return resource.namespaced or (resource.group, resource.plural) == NAMESPACES


def namespace_labels(
    target: RequestTarget, new: Json | None, namespace: Json | None
) -> Mapping[str, str]:
    """Return the labels to match a namespaceSelector against; `namespace` is the stored one.

    A namespace that is being created or updated is matched by its new labels.
    """
    is_request_for_namespace = (target.resource.group, target.resource.plural) == NAMESPACES
    if is_request_for_namespace and not target.subresource and target.verb in ("create", "update"):
        return trees.labels_of(new)
    return trees.labels_of(namespace)


def _find_match(
    rules: Sequence[Json], target: RequestTarget, equivalents: Sequence[Resource], name: str | None
) -> Resource | None:
    """Return the requested resource if a rule matches it, else an equivalent that does, or None."""
    for rule in rules:
        if _matches_name(rule, name) and _matches_rule(rule, target, target.resource):
            return target.resource
    for rule in rules:
        for equivalent in equivalents:
            if _matches_name(rule, name) and _matches_rule(rule, target, equivalent):
                return equivalent
    return None


def _resource_names(rule: Json) -> list[str]:
    return trees.list_at(rule, "resourceNames")


def _matches_name(rule: Json, name: str | None) -> bool:
    rule_names = _resource_names(rule)
    return name is None or not rule_names or name in rule_names


def _matches_rule(rule: Json, target: RequestTarget, resource: Resource) -> bool:
    return (
        _matches_value(rule, "operations", target.verb.upper())
        and _matches_value(rule, "apiGroups", resource.group)
        and _matches_value(rule, "apiVersions", resource.version)
        and _is_in_scope(rule.get("scope") or ANY, resource)
        and any(
            _matches_resource(pattern, resource.plural, target.subresource)
            for pattern in trees.list_at(rule, "resources")
        )
    )


def _matches_value(rule: Json, key: str, value: str) -> bool:
    rule_values = trees.list_at(rule, key)
    return ANY in rule_values or value in rule_values


def _is_in_scope(scope: str, resource: Resource) -> bool:
    """Return whether a rule's scope, which is `*`, `Namespaced` or `Cluster`, covers a resource."""
    return scope == ANY or (scope == "Namespaced") == resource.namespaced


def _matches_resource(pattern: str, plural: str, subresource: str) -> bool:
    """Match a resource against a pattern: `pods`, `pods/log`, `pods/*`, `*/status` or `*/*`."""
    resource_pattern, _, subresource_pattern = pattern.partition("/")
    return resource_pattern in (ANY, plural) and subresource_pattern in (ANY, subresource)
