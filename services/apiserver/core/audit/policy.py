"""The audit policy: the first matching rule sets a request's audit level.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/{audit/policy,apis/audit/validation}.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from pybernetes.machinery import names
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import trees
from ..auth.grants import Access
from ..resource import Requester
from ..rules import checks

GROUP: Final = "audit.k8s.io"
KIND: Final = "Policy"
VERSIONS: Final = ("v1",)
FIELDS: Final = {
    "rules": [
        {
            "level": str,
            "users": [str],
            "userGroups": [str],
            "verbs": [str],
            "resources": [{"group": str, "resources": [str], "resourceNames": [str]}],
            "namespaces": [str],
            "nonResourceURLs": [str],
            "omitStages": [str],
            "omitManagedFields": bool,
        }
    ],
    "omitStages": [str],
    "omitManagedFields": bool,
}
"""The structure of the policy file: every field, with its type."""

LEVELS: Final = ("None", "Metadata", "Request", "RequestResponse")
RECEIVED = "RequestReceived"
STARTED = "ResponseStarted"
COMPLETE = "ResponseComplete"
PANIC = "Panic"
STAGES = (RECEIVED, STARTED, COMPLETE, PANIC)


@dataclass(frozen=True, slots=True)
class Detail:
    """The audit level and omissions that apply to a request."""

    level: int
    """Index into LEVELS."""
    omitted_stages: frozenset[str]
    omits_managed_fields: bool


@dataclass(frozen=True, slots=True)
class GroupResources:
    """Resource patterns in a group: `pods`, `pods/log`, `pods/*`, `*/scale`, `*`.

    An empty `resources` matches all resources of the group, and an empty `names` all objects.
    """

    group: str
    resources: Sequence[str]
    names: Sequence[str]

    def covers(self, access: Access) -> bool:
        """Return whether the access matches one of these resources."""
        if self.group not in (access.group, "*"):
            return False
        if not self.resources:
            return True
        if self.names and access.name not in self.names:
            return False
        matching_patterns = {"*", f"{access.resource}/*"}
        if access.subresource:
            matching_patterns |= {
                f"{access.resource}/{access.subresource}",
                f"*/{access.subresource}",
            }
        else:
            matching_patterns.add(access.resource)
        return any(pattern in matching_patterns for pattern in self.resources)


@dataclass(frozen=True, slots=True)
class Rule:
    """An audit policy rule: the requests it matches and their level. An empty list matches all."""

    detail: Detail
    users: Sequence[str]
    groups: Sequence[str]
    verbs: Sequence[str]
    resources: Sequence[GroupResources]
    namespaces: Sequence[str]
    paths: Sequence[str]
    """The rule's nonResourceURLs."""

    def covers(self, user: Requester, access: Access) -> bool:
        """Return whether the rule matches a request."""
        if self.users and user.name not in self.users:
            return False
        if self.groups and not any(group in self.groups for group in user.groups):
            return False
        if self.verbs and access.verb not in self.verbs:
            return False
        if self.namespaces or self.resources:
            return self._covers_resource(access)
        return not self.paths or any(_path_matches(access.path, url) for url in self.paths)

    def _covers_resource(self, access: Access) -> bool:
        if access.path or (self.namespaces and access.namespace not in self.namespaces):
            return False
        return not self.resources or any(group.covers(access) for group in self.resources)


class Policy:
    """The ordered rules of an audit policy."""

    def __init__(self, tree: Json) -> None:
        """Parse a Policy that has passed `check`."""
        omitted = trees.list_at(tree, "omitStages")
        omits_managed_fields = tree.get("omitManagedFields") is True
        self._default = Detail(LEVELS.index("None"), frozenset(omitted), omits_managed_fields)
        self._rules = [
            _parse_rule(rule, omitted, omits_managed_fields)
            for rule in trees.list_at(tree, "rules")
        ]

    def detail(self, user: Requester, access: Access) -> Detail:
        """Return the audit level and omissions for a request."""
        for rule in self._rules:
            if rule.covers(user, access):
                return rule.detail
        return self._default


def check(tree: Json) -> Iterator[Cause]:
    """Validate an audit Policy."""
    yield from _validate_stages(tree, "omitStages")
    if not trees.list_at(tree, "rules"):
        yield checks.required("rules", "loaded illegal policy with 0 rules")
    for path, rule in trees.indexed(tree, "rules"):
        level = trees.text_at(rule, "level")
        if not level:
            yield checks.required(f"{path}.level")
        elif level not in LEVELS:
            yield checks.not_supported(f"{path}.level", level, LEVELS)
        yield from _validate_urls(rule, path)
        yield from _validate_resources(rule, path)
        yield from _validate_stages(rule, "omitStages", f"{path}.")


def _parse_rule(
    tree: Json, policy_omitted_stages: Sequence[str], policy_omits_managed_fields: bool
) -> Rule:
    """Parse one rule, which inherits the omissions of its policy."""
    override = tree.get("omitManagedFields")
    detail = Detail(
        level=LEVELS.index(tree["level"]),
        omitted_stages=frozenset((*policy_omitted_stages, *trees.list_at(tree, "omitStages"))),
        omits_managed_fields=policy_omits_managed_fields if override is None else override,
    )
    resources = [
        GroupResources(
            group=trees.text_at(entry, "group"),
            resources=trees.list_at(entry, "resources"),
            names=trees.list_at(entry, "resourceNames"),
        )
        for entry in trees.list_at(tree, "resources")
    ]
    return Rule(
        detail,
        users=trees.list_at(tree, "users"),
        groups=trees.list_at(tree, "userGroups"),
        verbs=trees.list_at(tree, "verbs"),
        resources=resources,
        namespaces=trees.list_at(tree, "namespaces"),
        paths=trees.list_at(tree, "nonResourceURLs"),
    )


def _path_matches(path: str, pattern: str) -> bool:
    if not path:
        return False
    return path.startswith(pattern.rstrip("*")) if pattern.endswith("*") else path == pattern


def _validate_urls(rule: Json, path: str) -> Iterator[Cause]:
    field = f"{path}.nonResourceURLs"
    urls = trees.list_at(rule, "nonResourceURLs")
    for index, url in enumerate(urls):
        if url != "*" and not url.startswith("/"):
            message = "non-resource URL rules must begin with a '/' character"
            yield checks.invalid(f"{field}[{index}]", url, message)
        if "*" in url[:-1]:
            message = "non-resource URL wildcards '*' must be the final character of the rule"
            yield checks.invalid(f"{field}[{index}]", url, message)
    if urls and (rule.get("resources") or rule.get("namespaces")):
        message = "rules cannot apply to both regular resources and non-resource URLs"
        yield checks.invalid(field, urls, message)


def _validate_resources(rule: Json, path: str) -> Iterator[Cause]:
    for entry in trees.list_at(rule, "resources"):
        group = trees.text_at(entry, "group")
        if group not in ("", "*") and (messages := list(names.dns1123_subdomain_errors(group))):
            yield checks.invalid(f"{path}.resources.group", group, ",".join(messages))
        if (resource_names := entry.get("resourceNames")) and not entry.get("resources"):
            message = "using resourceNames requires at least one resource"
            yield checks.invalid(f"{path}.resources.resourceNames", resource_names, message)


def _validate_stages(tree: Json, name: str, base: str = "") -> Iterator[Cause]:
    for path, stage in trees.indexed(tree, name, base):
        if stage not in STAGES:
            yield checks.invalid(path, stage, f"allowed stages are {','.join(STAGES)}")
