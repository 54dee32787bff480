"""admissionregistration.k8s.io/v1 Mutating- and ValidatingWebhookConfiguration.

Source: Kubernetes pkg/registry/admissionregistration, pkg/apis/admissionregistration/validation.
"""

from typing import ClassVar, Final

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Strategy
from ..rules import admission_rules, checks, webhook_rules
from ..rules.checks import Causes

TIMEOUT_S_MAX: Final = 30
NAME_LABELS_MIN: Final = 3
"""The minimum number of dot-separated parts in a webhook's name, as in `check.example.com`."""

_SIDE_EFFECTS: Final = ("None", "NoneOnDryRun")


class ValidatingWebhookConfigurations(Strategy):
    """admissionregistration.k8s.io/v1 ValidatingWebhookConfiguration."""

    allows_unqualified_finalizers = True
    skips_schema_validation = True
    has_generation = True
    needs_resource_version = True
    is_mutating: ClassVar[bool] = False
    columns = (
        cols.NAME,
        cols.item_count("Webhooks", "webhooks", "Number of webhooks."),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Require a unique name, a clientConfig and valid rules for each webhook."""
        seen_names: set[str] = set()
        for path, webhook in trees.indexed(obj, "webhooks"):
            yield from _validate_webhook(path, webhook, is_mutating=self.is_mutating)
            versions_path = f"{path}.admissionReviewVersions"
            versions = trees.list_at(webhook, "admissionReviewVersions")
            if not versions:
                supported = ", ".join(webhook_rules.REVIEW_VERSIONS)
                yield checks.required(versions_path, f"must specify one of {supported}")
            else:
                yield from webhook_rules.review_versions(versions_path, versions)
            name = webhook.get("name") or ""
            if name and name in seen_names:
                yield checks.duplicate(f"{path}.name", name)
            seen_names.add(name)


class MutatingWebhookConfigurations(ValidatingWebhookConfigurations):
    """admissionregistration.k8s.io/v1 MutatingWebhookConfiguration."""

    is_mutating = True


def _validate_webhook(path: str, webhook: Json, *, is_mutating: bool) -> Causes:
    yield from _validate_name(f"{path}.name", webhook.get("name") or "")
    for rule_path, rule in trees.indexed(webhook, "rules", base=f"{path}."):
        yield from admission_rules.rule(rule_path, rule)
    for key, supported in (
        ("failurePolicy", admission_rules.FAILURE_POLICIES),
        ("matchPolicy", admission_rules.MATCH_POLICIES),
    ):
        yield from checks.unset_or_one_of(f"{path}.{key}", webhook.get(key), supported)
    side_effects = webhook.get("sideEffects")
    side_effects_path = f"{path}.sideEffects"
    if side_effects is None:
        yield checks.required(side_effects_path, f"must specify one of {', '.join(_SIDE_EFFECTS)}")
    elif side_effects not in _SIDE_EFFECTS:
        yield checks.not_supported(side_effects_path, side_effects, _SIDE_EFFECTS)
    timeout_s = webhook.get("timeoutSeconds")
    if timeout_s is not None and not 1 <= timeout_s <= TIMEOUT_S_MAX:
        detail = f"the timeout value must be between 1 and {TIMEOUT_S_MAX} seconds"
        yield checks.invalid(f"{path}.timeoutSeconds", timeout_s, detail)
    for key in ("namespaceSelector", "objectSelector"):
        yield from checks.label_selector(f"{path}.{key}", webhook.get(key))
    if is_mutating:
        policy = webhook.get("reinvocationPolicy")
        supported = admission_rules.REINVOCATION_POLICIES
        yield from checks.unset_or_one_of(f"{path}.reinvocationPolicy", policy, supported)
    config = trees.dict_at(webhook, "clientConfig")
    yield from webhook_rules.client_config(f"{path}.clientConfig", config)
    match_conditions = trees.list_at(webhook, "matchConditions")
    yield from admission_rules.conditions(f"{path}.matchConditions", match_conditions)


def _validate_name(path: str, name: str) -> Causes:
    if not name:
        yield checks.required(path)
    elif messages := names.dns1123_subdomain_errors(name):
        yield checks.invalid(path, name, ",".join(messages))
    elif len(name.split(".")) < NAME_LABELS_MIN:
        detail = "should be a domain with at least three segments separated by dots"
        yield checks.invalid(path, name, detail)
