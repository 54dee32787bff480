"""RBAC roles and bindings, rbac.authorization.k8s.io/v1.

Source: Kubernetes pkg/apis/rbac, pkg/registry/rbac.
"""

from typing import Final

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Context, Strategy
from ..rules import checks
from ..rules.checks import Causes

GROUP = "rbac.authorization.k8s.io"
_USER_AND_GROUP_KINDS: Final = ("User", "Group")
_SUBJECT_KINDS: Final = ("ServiceAccount", *_USER_AND_GROUP_KINDS)


class Roles(Strategy):
    """Role: RBAC permissions in one namespace."""

    skips_schema_validation = True
    creates_on_update = True
    name_rule = staticmethod(names.path_segment_errors)
    allows_non_resource_urls = False

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Store no empty list, so that later patches do not seem to set it."""
        if obj.get("rules") == []:
            del obj["rules"]

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        self.prepare_for_create(new, ctx)

    def validate(self, obj: Json) -> Causes:
        """Require verbs, and either resources or non-resource URLs, in each rule."""
        for path, rule in trees.indexed(obj, "rules"):
            if not rule.get("verbs"):
                yield checks.required(f"{path}.verbs", "verbs must contain at least one value")
            if rule.get("nonResourceURLs"):
                yield from self._validate_urls(path, rule)
                continue
            if not rule.get("apiGroups"):
                yield checks.required(
                    f"{path}.apiGroups", "resource rules must supply at least one api group"
                )
            if not rule.get("resources"):
                yield checks.required(
                    f"{path}.resources", "resource rules must supply at least one resource"
                )

    def _validate_urls(self, path: str, rule: Json) -> Causes:
        urls_path = f"{path}.nonResourceURLs"
        urls = rule["nonResourceURLs"]
        if not self.allows_non_resource_urls:
            detail = "namespaced rules cannot apply to non-resource URLs"
            yield checks.invalid(urls_path, urls, detail)
        if rule.get("apiGroups") or rule.get("resources") or rule.get("resourceNames"):
            detail = "rules cannot apply to both regular resources and non-resource URLs"
            yield checks.invalid(urls_path, urls, detail)


class ClusterRoles(Roles):
    """ClusterRole: cluster-wide RBAC permissions."""

    allows_non_resource_urls = True

    def validate(self, obj: Json) -> Causes:
        """Validate the rules and the aggregationRule."""
        yield from super().validate(obj)
        selectors_path = "aggregationRule.clusterRoleSelectors"
        if obj.get("aggregationRule") is not None and not trees.list_at(obj, selectors_path):
            detail = "at least one clusterRoleSelector required if aggregationRule is non-nil"
            yield checks.required(selectors_path, detail)
        for path, selector in trees.indexed(obj, selectors_path):
            if causes := list(checks.label_selector(path, selector)):
                yield from causes
                yield checks.invalid(path, None, "invalid label selector.")


def _subjects_column(kind: str) -> cols.Column:
    """Return the column of `kubectl get -o wide` that lists a binding's subjects of one kind."""

    def cell(binding: Json) -> str:
        matching = [
            subject for subject in trees.list_at(binding, "subjects") if subject.get("kind") == kind
        ]
        if kind == "ServiceAccount":
            return ", ".join(
                f"{subject.get('namespace', '')}/{subject.get('name', '')}" for subject in matching
            )
        return ", ".join(subject.get("name", "") for subject in matching)

    return cols.computed(f"{kind}s", cell, f"{kind}s that get the role.", wide=True)


class Bindings(Strategy):
    """RoleBinding and ClusterRoleBinding: grant a role to subjects."""

    skips_schema_validation = True
    creates_on_update = True
    name_rule = staticmethod(names.path_segment_errors)
    columns = (
        cols.NAME,
        cols.computed(
            "Role",
            lambda obj: (
                f"{trees.text_at(obj, 'roleRef.kind')}/{trees.text_at(obj, 'roleRef.name')}"
            ),
            "The role that the binding grants.",
        ),
        cols.AGE,
        _subjects_column("User"),
        _subjects_column("Group"),
        _subjects_column("ServiceAccount"),
    )

    def default(self, obj: Json) -> None:
        """Default the apiGroup of the roleRef and of User and Group subjects."""
        role_ref = obj.get("roleRef")
        if isinstance(role_ref, dict) and not role_ref.get("apiGroup"):
            role_ref["apiGroup"] = GROUP
        for subject in trees.list_at(obj, "subjects"):
            if subject.get("kind") in _USER_AND_GROUP_KINDS and not subject.get("apiGroup"):
                subject["apiGroup"] = GROUP

    def validate(self, obj: Json) -> Causes:
        """Validate the roleRef and the subjects."""
        role_ref = trees.dict_at(obj, "roleRef")
        is_namespaced = bool(trees.namespace_of(obj))
        role_kinds = ("Role", "ClusterRole") if is_namespaced else ("ClusterRole",)
        if role_ref.get("apiGroup") != GROUP:
            yield checks.not_supported("roleRef.apiGroup", role_ref.get("apiGroup") or "", (GROUP,))
        if role_ref.get("kind") not in role_kinds:
            yield checks.not_supported("roleRef.kind", role_ref.get("kind") or "", role_kinds)
        yield from checks.required_name(
            "roleRef.name", role_ref.get("name"), names.path_segment_errors
        )
        for path, subject in trees.indexed(obj, "subjects"):
            yield from _validate_subject(path, subject, is_namespaced=is_namespaced)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The roleRef is immutable."""
        role_ref = trees.dict_at(new, "roleRef")
        if role_ref != old.get("roleRef"):
            # Kubernetes' message shows the fields under their Go names.
            value = checks.with_go_names(role_ref, APIGroup="apiGroup", Kind="kind", Name="name")
            yield checks.invalid("roleRef", value, "cannot change roleRef")


def _validate_subject(path: str, subject: Json, *, is_namespaced: bool) -> Causes:
    kind = subject.get("kind") or ""
    name = subject.get("name") or ""
    api_group = subject.get("apiGroup") or ""
    if not name:
        yield checks.required(f"{path}.name")
    if kind == "ServiceAccount":
        if name:
            yield from checks.named(f"{path}.name", name, names.dns1123_subdomain_errors)
        if api_group:
            yield checks.not_supported(f"{path}.apiGroup", api_group, ("",))
        if not is_namespaced and not subject.get("namespace"):
            yield checks.required(f"{path}.namespace")
    elif kind in _USER_AND_GROUP_KINDS:
        if api_group != GROUP:
            yield checks.not_supported(f"{path}.apiGroup", api_group, (GROUP,))
    else:
        yield checks.not_supported(f"{path}.kind", kind, _SUBJECT_KINDS)
