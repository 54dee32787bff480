"""Matches a request to a FlowSchema and a flow, for API Priority and Fairness.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/util/flowcontrol/rule.go.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import service_accounts

from .. import trees
from ..auth.grants import Access
from ..resource import Requester

ALL: Final = "*"


@dataclass(frozen=True, slots=True)
class Rule:
    """A rule of a FlowSchema, with its subjects indexed."""

    users: frozenset[str]
    groups: frozenset[str]
    user_prefixes: tuple[str, ...]
    """Name prefixes of wildcard subjects: all users, or all service accounts of a namespace."""
    tree: Json
    """The whole rule as JSON, with its `resourceRules` and `nonResourceRules`."""

    def has_subject(self, user: Requester) -> bool:
        """Return whether the rule applies to a user."""
        return (
            user.name in self.users
            or user.name.startswith(self.user_prefixes)
            or not self.groups.isdisjoint(user.groups)
        )


@dataclass(frozen=True, slots=True)
class Schema:
    """A FlowSchema."""

    name: str
    uid: str
    precedence: int
    level: str
    """The name of the PriorityLevelConfiguration."""
    distinguisher: str
    """How requests are divided into flows: "ByUser", "ByNamespace", or "" for a single flow."""
    rules: Sequence[Rule]

    def covers(self, user: Requester, access: Access) -> bool:
        """Return whether the FlowSchema matches a request."""
        return any(
            rule.has_subject(user) and _rule_covers(rule.tree, access) for rule in self.rules
        )

    def flow(self, user: Requester, access: Access) -> str:
        """Return the request's flow distinguisher."""
        if self.distinguisher == "ByUser":
            return user.name
        return access.namespace if self.distinguisher == "ByNamespace" else ""


def schemas_of(objects: Iterable[Json]) -> list[Schema]:
    """Parse FlowSchemas and sort them in matching order."""
    flow_schemas = [
        Schema(
            name=trees.name_of(obj),
            uid=trees.text_at(obj, "metadata.uid"),
            precedence=trees.int_at(obj, "spec.matchingPrecedence"),
            level=trees.text_at(obj, "spec.priorityLevelConfiguration.name"),
            distinguisher=trees.text_at(obj, "spec.distinguisherMethod.type"),
            rules=[_rule_of(rule) for rule in trees.list_at(obj, "spec.rules")],
        )
        for obj in objects
    ]
    return sorted(flow_schemas, key=lambda schema: (schema.precedence, schema.name))


def _rule_of(rule: Json) -> Rule:
    users = set()
    groups = set()
    prefixes = []
    for subject in trees.list_at(rule, "subjects"):
        match subject.get("kind"):
            case "User":
                users.add(trees.text_at(subject, "user.name"))
            case "Group":
                groups.add(trees.text_at(subject, "group.name"))
            case _:
                account = trees.dict_at(subject, "serviceAccount")
                namespace = trees.text_at(account, "namespace")
                name = trees.text_at(account, "name")
                if name == ALL:
                    prefixes.append(service_accounts.user_of(namespace, ""))
                else:
                    users.add(service_accounts.user_of(namespace, name))
    if ALL in users | groups:
        prefixes.append("")  # every name starts with this
    return Rule(
        users=frozenset(users), groups=frozenset(groups), user_prefixes=tuple(prefixes), tree=rule
    )


def _rule_covers(rule: Json, access: Access) -> bool:
    if access.path:
        return any(
            _includes(url_rule, "verbs", access.verb)
            and any(
                _url_matches(access.path, url) for url in trees.list_at(url_rule, "nonResourceURLs")
            )
            for url_rule in trees.list_at(rule, "nonResourceRules")
        )
    subresource = access.subresource
    full_name = f"{access.resource}/{subresource}" if subresource else access.resource
    for resource_rule in trees.list_at(rule, "resourceRules"):
        matches_request = (
            _includes(resource_rule, "verbs", access.verb)
            and _includes(resource_rule, "resources", full_name)
            and _includes(resource_rule, "apiGroups", access.group)
        )
        if not matches_request:
            continue
        if access.namespace:
            if _includes(resource_rule, "namespaces", access.namespace):
                return True
        elif resource_rule.get("clusterScope") is True:
            return True
    return False


def _includes(rule: Json, key: str, value: str) -> bool:
    rule_values = trees.list_at(rule, key)
    return value in rule_values or rule_values == [ALL]


def _url_matches(path: str, url: str) -> bool:
    """Return whether a rule's URL covers a path. `/healthz` and `/healthz/*` cover `/healthz/x`."""
    return url in (ALL, path) or path.startswith(url.removesuffix("*").removesuffix("/") + "/")
