"""The strategy for apiextensions.k8s.io/v1 CustomResourceDefinitions (CRDs).

The errors of hoisted fields (see `crd_versions`) are reported at Kubernetes' paths: at
`spec.validation`, for example, for the schema of a CRD with only one version.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/{registry,apis}.
"""

from typing import ClassVar, Final

from pybernetes.machinery import conditions, names, timestamps
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..custom import approval, crd_finalizer, naming, schema_rules
from ..custom.definition import FINALIZER
from ..resource import Context, Strategy
from ..rules import checks, webhook_rules
from ..rules.checks import Causes
from .crd_versions import hoisted_fields, validate_deprecation, validate_version_fields

_STORED_VERSION_MISSING_DETAIL: Final = (
    "missing from spec.versions; {0} was previously a storage version, and must remain in "
    "spec.versions until a storage migration ensures no data remains persisted in {0} and removes "
    "{0} from status.storedVersions"
)


def _versions_cell(obj: Json) -> str:
    texts = [
        version["name"] + ("(storage)" if version.get("storage") else "")
        for version in trees.list_at(obj, "spec.versions")
        if version.get("served")
    ]
    return ",".join(sorted(texts))


class CustomResourceDefinitions(Strategy):
    """apiextensions.k8s.io/v1 CustomResourceDefinition."""

    skips_schema_validation = True
    has_status = True
    has_generation = True
    needs_resource_version = True
    allows_unqualified_finalizers = True
    bounds_names = True
    """The cost of CEL rules is estimated with the longest valid `metadata.name`."""
    columns: ClassVar[tuple[cols.Column, ...]] = (
        cols.NAME,
        cols.at("Scope", "spec.scope"),
        cols.computed("Versions", _versions_cell, "Served versions."),
        cols.CREATED_AT,
        cols.at("Group", "spec.group", wide=True),
        cols.at("Kind", "spec.names.kind", wide=True),
        cols.computed(
            "ShortNames",
            lambda obj: ",".join(trees.list_at(obj, "spec.names.shortNames")),
            "Short names.",
            wide=True,
        ),
        cols.computed(
            "Established",
            lambda obj: conditions.is_true(trees.list_at(obj, "status.conditions"), "Established"),
            "Whether the resource is served.",
            type="boolean",
            wide=True,
        ),
    )

    def default(self, obj: Json) -> None:
        """Default `singular` and `listKind` from the kind, and status.storedVersions."""
        crd_names = trees.ensure(trees.ensure(obj, "spec"), "names")
        if kind := crd_names.get("kind"):
            crd_names.setdefault("singular", kind.lower())
            crd_names.setdefault("listKind", f"{kind}List")
        if trees.at(obj, "spec.conversion.webhook") == {}:
            del obj["spec"]["conversion"]["webhook"]
        if not trees.list_at(obj, "status.storedVersions") and (
            storage_versions := _versions_marked_storage(obj)
        ):
            trees.ensure(obj, "status")["storedVersions"] = storage_versions[:1]

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Initialize status.storedVersions with the storage version."""
        super().prepare_for_create(obj, ctx)
        obj["status"] = {
            "acceptedNames": {"plural": "", "kind": ""},
            "storedVersions": _versions_marked_storage(obj)[:1],
        }

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Add the storage version to status.storedVersions."""
        super().prepare_for_update(new, old, ctx)
        if ctx.subresource != "status" or not trees.list_at(new, "status.storedVersions"):
            status = trees.ensure(new, "status")
            stored_versions = trees.list_at(status, "storedVersions")
            added = [
                name for name in _versions_marked_storage(new)[:1] if name not in stored_versions
            ]
            status["storedVersions"] = [*stored_versions, *added]

    def mark_deleted(self, obj: Json) -> None:
        """Add the cleanup finalizer, which holds the CRD until its custom resources are deleted."""
        metadata = obj["metadata"]
        finalizers = metadata.get("finalizers") or []
        if FINALIZER not in finalizers:
            metadata["finalizers"] = [*finalizers, FINALIZER]
        now = timestamps.parse(metadata["deletionTimestamp"])
        obj["status"] = crd_finalizer.with_terminating(
            trees.dict_at(obj, "status"), crd_finalizer.PENDING, now
        )

    def validate_metadata(self, obj: Json) -> Causes:
        """Require a new CRD's name to be `<plural>.<group>`; both parts are immutable."""
        if trees.text_at(obj, "metadata.resourceVersion"):  # the CRD is not new
            return
        expected = f"{trees.text_at(obj, 'spec.names.plural')}.{trees.text_at(obj, 'spec.group')}"
        for field in ("metadata.generateName", "metadata.name"):
            if (name := trees.text_at(obj, field)) and name != expected:
                yield checks.invalid(field, name, 'must be spec.names.plural+"."+spec.group')

    def validate(self, obj: Json) -> Causes:
        """Validate the group, scope, versions, names and conversion."""
        spec = trees.dict_at(obj, "spec")
        yield from _validate_group(spec.get("group") or "")
        yield from checks.required_one_of(
            "spec.scope", spec.get("scope"), ("Cluster", "Namespaced")
        )
        versions = trees.list_at(spec, "versions")
        hoisted = hoisted_fields(versions)
        if "schema" not in hoisted:
            for path, version in trees.indexed(spec, "versions", base="spec."):
                if trees.at(version, "schema.openAPIV3Schema") is None:
                    yield checks.required(f"{path}.schema.openAPIV3Schema")
        for path, version in trees.indexed(spec, "versions", base="spec."):
            yield from _validate_dns_label(f"{path}.name", version.get("name") or "")
            yield from validate_deprecation(path, version)
            has_status = trees.at(version, "subresources.status") is not None
            own_fields = trees.without(version, *hoisted)
            yield from validate_version_fields(
                path,
                own_fields,
                schema_error_key="schema",
                has_status=has_status,
                bounds_names=self.bounds_names,
            )
        # The internal form also has `spec.version`, which is the name of the first version.
        if versions and (first_version_name := versions[0].get("name")):
            yield from _validate_dns_label("spec.version", first_version_name)
        if len({version.get("name") for version in versions}) < len(versions):
            yield checks.invalid("spec.versions", versions, "must contain unique version names")
        if len(_versions_marked_storage(obj)) != 1:
            detail = "must have exactly one version marked as storage version"
            yield checks.invalid("spec.versions", versions, detail)
        crd_names = trees.dict_at(spec, "names")
        for key in ("plural", "singular", "kind", "listKind"):
            if not crd_names.get(key):
                yield checks.required(f"spec.names.{key}")
        yield from _validate_names("spec.names", crd_names)
        any_has_status = any(
            trees.at(version, "subresources.status") is not None for version in versions
        )
        yield from validate_version_fields(
            "spec",
            hoisted,
            schema_error_key="validation",
            has_status=any_has_status,
            bounds_names=self.bounds_names,
        )
        yield from _validate_conversion("spec.conversion", trees.dict_at(spec, "conversion"))
        if spec.get("preserveUnknownFields"):
            yield from _reject_preserve_unknown_fields(spec)

    def validate_create(self, obj: Json) -> Causes:
        """Forbid `$schema`, and require the API approval annotation in Kubernetes' own groups."""
        yield from _validate_stored_versions(obj)
        yield from _forbid_schema_keyword(obj)
        yield from approval.check(trees.text_at(obj, "spec.group"), trees.annotations_of(obj))

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Group and plural are immutable; so are scope and kind once the CRD is Established."""
        if subresource == "status":
            accepted = trees.dict_at(new, "status.acceptedNames")
            yield from _validate_names("status.acceptedNames", accepted)
            return
        old_conditions = trees.list_at(old, "status.conditions")
        is_established = conditions.is_true(old_conditions, "Established")
        immutable_paths = ["spec.group", "spec.names.plural"]
        if is_established:
            immutable_paths = ["spec.scope", "spec.names.kind", *immutable_paths]
        for path in immutable_paths:
            yield from checks.immutable(path, trees.text_at(new, path), trees.text_at(old, path))
        yield from _validate_stored_versions(new)
        # The next two rules require a valid CA bundle, and forbid `$schema`. Each applies only if
        # the stored CRD obeys it, so that the CRD stays writable.
        if is_established and not naming.bundle_fault(old):
            bundle_error = naming.bundle_fault(new)
            if bundle_error and trees.text_at(new, "spec.conversion.strategy") == "Webhook":
                field = "spec.conversion.webhookClientConfig.caBundle"
                yield checks.invalid(field, trees.text_at(new, naming.BUNDLE), bundle_error)
        if not any(_forbid_schema_keyword(old)):
            yield from _forbid_schema_keyword(new)
        group = trees.text_at(new, "spec.group")
        yield from approval.check(group, trees.annotations_of(new), trees.annotations_of(old))


def _versions_marked_storage(obj: Json) -> list[str]:
    """Return the names of the versions marked `storage`; a valid CRD has exactly one."""
    versions = trees.list_at(obj, "spec.versions")
    return [version.get("name") or "" for version in versions if version.get("storage")]


def _forbid_schema_keyword(obj: Json) -> Causes:
    """Forbid `$schema`, the keyword that names a dialect of JSON Schema."""
    is_schema_hoisted = "schema" in hoisted_fields(trees.list_at(obj, "spec.versions"))
    for path, version in trees.indexed(obj, "spec.versions"):
        if schema_rules.has_schema_keyword(trees.dict_at(version, "schema.openAPIV3Schema")):
            field = "spec.validation" if is_schema_hoisted else f"{path}.schema"
            detail = "OpenAPIV3Schema 'schema' is not supported"
            yield checks.invalid(f"{field}.openAPIV3Schema", "", detail)


def _reject_preserve_unknown_fields(spec: Json) -> Causes:
    """Yield the errors of a spec that sets preserveUnknownFields, which v1 forbids."""
    if (strategy := trees.text_at(spec, "conversion.strategy")) != "None":
        detail = "must be None if spec.preserveUnknownFields is true"
        yield checks.invalid("spec.conversion.strategy", strategy, detail)
    yield checks.invalid(
        "spec.preserveUnknownFields",
        True,
        "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in "
        "spec.versions[*].schema instead",
    )


def _validate_group(group: str) -> Causes:
    if not group:
        yield checks.required("spec.group")
    elif messages := names.dns1123_subdomain_errors(group):
        yield checks.invalid("spec.group", group, ",".join(messages))
    elif "." not in group:
        yield checks.invalid("spec.group", group, "should be a domain with at least one dot")


def _validate_names(path: str, crd_names: Json) -> Causes:
    for key in ("plural", "singular"):
        if crd_names.get(key):
            yield from _validate_dns_label(f"{path}.{key}", crd_names[key])
    for key in ("kind", "listKind"):
        value = crd_names.get(key) or ""
        if value and (messages := names.dns1035_label_errors(value.lower())):
            detail = f"may have mixed case, but should otherwise match: {','.join(messages)}"
            yield checks.invalid(f"{path}.{key}", value, detail)
    for value_path, value in trees.indexed(crd_names, "shortNames", base=f"{path}."):
        yield from _validate_dns_label(value_path, value)
    if crd_names.get("kind") and crd_names["kind"] == crd_names.get("listKind"):
        detail = "kind and listKind may not be the same"
        yield checks.invalid(f"{path}.listKind", crd_names["listKind"], detail)
    for value_path, value in trees.indexed(crd_names, "categories", base=f"{path}."):
        yield from _validate_dns_label(value_path, value)


def _validate_dns_label(field: str, value: str) -> Causes:
    if messages := names.dns1035_label_errors(value):
        yield checks.invalid(field, value, ",".join(messages))


def _validate_conversion(path: str, conversion: Json) -> Causes:
    strategy = conversion.get("strategy")
    webhook = conversion.get("webhook")
    yield from checks.required_one_of(f"{path}.strategy", strategy, ("None", "Webhook"))
    client_config = trees.at(webhook, "clientConfig")
    review_versions = trees.list_at(webhook, "conversionReviewVersions")
    if strategy != "Webhook":
        detail = "should not be set when strategy is not set to Webhook"
        if client_config is not None:
            yield checks.forbidden(f"{path}.webhookClientConfig", detail)
        if review_versions:
            yield checks.forbidden(f"{path}.conversionReviewVersions", detail)
        return
    if client_config is None:
        detail = "required when strategy is set to Webhook"
        yield checks.required(f"{path}.webhookClientConfig", detail)
    else:
        yield from webhook_rules.client_config(f"{path}.webhookClientConfig", client_config)
    if not review_versions:
        yield checks.required(f"{path}.conversionReviewVersions")
    else:
        yield from webhook_rules.review_versions(
            f"{path}.conversionReviewVersions", review_versions
        )


def _validate_stored_versions(obj: Json) -> Causes:
    field = "status.storedVersions"
    stored_versions = trees.list_at(obj, "status.storedVersions")
    if not stored_versions:
        yield checks.invalid(field, None, "must have at least one stored version")
        return
    for name in _versions_marked_storage(obj):
        if name not in stored_versions:
            yield checks.invalid(field, stored_versions, f"must have the storage version {name}")
    version_names = {version.get("name") for version in trees.list_at(obj, "spec.versions")}
    # A name that is listed twice is reported once, at its last index.
    last_indexes = {name: index for index, name in enumerate(stored_versions)}
    for name, index in last_indexes.items():
        if name not in version_names:
            yield checks.invalid(
                f"{field}[{index}]", name, _STORED_VERSION_MISSING_DETAIL.format(name)
            )
