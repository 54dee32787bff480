"""Parses an AuthorizationConfiguration: the authorizers, in order.

The parsers below append their errors to `causes` and carry on, so that all are reported at once.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/apis/apiserver/validation.
"""

from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final, Protocol

from pybernetes.machinery import durations, names
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import trees
from ..rules import checks

GROUP: Final = "apiserver.config.k8s.io"
KIND: Final = "AuthorizationConfiguration"
VERSIONS: Final = ("v1", "v1beta1", "v1alpha1")
_WEBHOOK_FIELDS: Final = {
    "authorizedTTL": str,
    "cacheAuthorizedRequests": bool,
    "unauthorizedTTL": str,
    "cacheUnauthorizedRequests": bool,
    "timeout": str,
    "subjectAccessReviewVersion": str,
    "matchConditionSubjectAccessReviewVersion": str,
    "failurePolicy": str,
    "connectionInfo": {"type": str, "kubeConfigFile": str},
    "matchConditions": [{"expression": str}],
}
FIELDS: Final[Mapping[str, Any]] = {
    "authorizers": [{"type": str, "name": str, "webhook": _WEBHOOK_FIELDS}]
}
"""The structure of the configuration file: every field, with its type."""

WEBHOOK: Final = "Webhook"
MODES: Final = ("AlwaysAllow", "AlwaysDeny", "Node", "RBAC", WEBHOOK)
REVIEWS: Final = ("v1", "v1beta1")
"""The supported versions of SubjectAccessReview."""
CONDITIONS_MAX: Final = 64
_TIMEOUT_MAX_S: Final = 30.0
_FAILURE_POLICIES: Final = ("NoOpinion", "Deny")
_KUBECONFIG_CONNECTION: Final = "KubeConfigFile"
_NS_PER_S: Final = 1e9


class Condition(Protocol):
    """A compiled expression over a SubjectAccessReviewSpec."""

    def value(self, variable: Json) -> Any:
        """Evaluate the expression. Raises ValueError."""
        ...


Compile = Callable[[str], Condition]
"""Compiles a match condition. Raises ValueError."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Webhook:
    """The settings of one authorization webhook."""

    file: Path
    """The kubeconfig with the webhook's address and our client credentials."""
    version: str
    """The SubjectAccessReview version to send."""
    allowed_s: float
    """How long allow decisions are cached; 0 disables caching."""
    refused_s: float
    """How long other decisions are cached."""
    timeout_s: float = _TIMEOUT_MAX_S
    denies_on_failure: bool = False
    conditions: tuple[Condition, ...] = ()
    """Only requests that meet all match conditions are sent to the webhook."""


@dataclass(frozen=True, slots=True)
class Mode:
    """One authorizer of the chain."""

    type: str
    name: str = ""
    webhook: Webhook | None = None


def read(tree: Json, compile_: Compile) -> tuple[list[Mode], list[Cause]]:
    """Parse a configuration into its authorizers and validation errors."""
    modes: list[Mode] = []
    causes: list[Cause] = []
    if not trees.list_at(tree, "authorizers"):
        causes.append(
            checks.required("authorizers", "at least one authorization mode must be defined")
        )
    seen_types: set[str] = set()
    seen_names: set[str] = set()
    for path, authorizer in trees.indexed(tree, "authorizers"):
        authorizer_type = trees.text_at(authorizer, "type")
        name = trees.text_at(authorizer, "name")
        if not authorizer_type:
            causes.append(checks.required(f"{path}.type"))
        elif authorizer_type not in MODES:
            causes.append(checks.not_supported(f"{path}.type", authorizer_type, MODES))
        elif authorizer_type in seen_types and authorizer_type != WEBHOOK:
            causes.append(checks.duplicate(f"{path}.type", authorizer_type))
        else:
            seen_types.add(authorizer_type)
            causes += _validate_name(f"{path}.name", name, seen_names)
            seen_names.add(name)
            webhook = _parse_webhook(path, authorizer, authorizer_type, compile_, causes)
            modes.append(Mode(authorizer_type, name, webhook))
    return modes, causes


def _validate_name(path: str, name: str, seen_names: set[str]) -> Iterator[Cause]:
    if not name:
        yield checks.required(path)
    elif name in seen_names:
        yield checks.duplicate(path, name)
    elif faults := list(names.dns1123_subdomain_errors(name)):
        yield checks.invalid(path, name, f"authorizer name is invalid: {', '.join(faults)}")


def _parse_webhook(
    path: str, authorizer: Json, authorizer_type: str, compile_: Compile, causes: list[Cause]
) -> Webhook | None:
    """Parse an authorizer's webhook settings; None if it is no webhook or they are invalid."""
    config = trees.at(authorizer, "webhook")
    if authorizer_type != WEBHOOK:
        if config is not None:
            detail = "may only be specified when type=Webhook"
            causes.append(checks.invalid(f"{path}.webhook", "non-null", detail))
        return None
    if config is None:
        causes.append(checks.required(f"{path}.webhook", "required when type=Webhook"))
        return None
    errors_before = len(causes)
    timeout_s = _parse_duration_s(f"{path}.timeout", trees.text_at(config, "timeout"), causes)
    is_timeout_parsed = len(causes) == errors_before
    if is_timeout_parsed and not 0 < timeout_s <= _TIMEOUT_MAX_S:
        detail = "must be > 0s and <= 30s"
        causes.append(checks.invalid(f"{path}.timeout", config["timeout"], detail))
    allowed_s = _parse_cache_ttl_s(
        path,
        config,
        causes,
        ttl_field="authorizedTTL",
        default="5m",
        enabled_field="cacheAuthorizedRequests",
    )
    refused_s = _parse_cache_ttl_s(
        path,
        config,
        causes,
        ttl_field="unauthorizedTTL",
        default="30s",
        enabled_field="cacheUnauthorizedRequests",
    )
    version = _parse_choice(path, config, "subjectAccessReviewVersion", REVIEWS, causes)
    failure_policy = _parse_choice(path, config, "failurePolicy", _FAILURE_POLICIES, causes)
    conditions = _compile_conditions(path, config, compile_, causes)
    file = _parse_kubeconfig_path(
        f"{path}.connectionInfo", trees.dict_at(config, "connectionInfo"), causes
    )
    if len(causes) > errors_before:
        return None
    return Webhook(
        file=Path(file),
        version=version,
        allowed_s=allowed_s,
        refused_s=refused_s,
        timeout_s=timeout_s,
        denies_on_failure=failure_policy == "Deny",
        conditions=conditions,
    )


def _parse_duration_s(path: str, text: str, causes: list[Cause]) -> float:
    if not text:
        causes.append(checks.required(path))
        return 0.0
    try:
        return durations.parse(text) / _NS_PER_S
    except ValueError as error:
        causes.append(checks.invalid(path, text, str(error)))
        return 0.0


def _parse_cache_ttl_s(
    path: str,
    config: Json,
    causes: list[Cause],
    *,
    ttl_field: str,
    default: str,
    enabled_field: str,
) -> float:
    """Parse the cache TTL in `ttl_field`; 0 if `enabled_field` is false."""
    ttl_s = _parse_duration_s(
        f"{path}.{ttl_field}", trees.text_at(config, ttl_field) or default, causes
    )
    if ttl_s < 0:
        causes.append(checks.invalid(f"{path}.{ttl_field}", config[ttl_field], "must be > 0s"))
    return 0.0 if trees.at(config, enabled_field) is False else ttl_s


def _parse_choice(
    path: str, config: Json, field: str, supported: tuple[str, ...], causes: list[Cause]
) -> str:
    value = trees.text_at(config, field)
    causes += checks.required_one_of(f"{path}.{field}", value, supported)
    return value


def _parse_kubeconfig_path(path: str, connection: Json, causes: list[Cause]) -> str:
    connection_type = trees.text_at(connection, "type")
    file = trees.text_at(connection, "kubeConfigFile")
    if not connection_type:
        causes.append(checks.required(f"{path}.type"))
    elif connection_type != _KUBECONFIG_CONNECTION:
        # InClusterConfig is unsupported: this server never runs as a pod.
        causes.append(
            checks.not_supported(f"{path}.type", connection_type, (_KUBECONFIG_CONNECTION,))
        )
    elif not file:
        causes.append(checks.required(f"{path}.kubeConfigFile"))
    elif not file.startswith("/"):
        causes.append(checks.invalid(f"{path}.kubeConfigFile", file, "must be an absolute path"))
    return file


def _compile_conditions(
    path: str, config: Json, compile_: Compile, causes: list[Cause]
) -> tuple[Condition, ...]:
    match_conditions = trees.list_at(config, "matchConditions")
    field = "matchConditionSubjectAccessReviewVersion"
    version = trees.text_at(config, field)
    if match_conditions and not version:
        detail = "required if match conditions are specified"
        causes.append(checks.required(f"{path}.{field}", detail))
    if version not in ("", "v1"):
        causes.append(checks.not_supported(f"{path}.{field}", version, ("v1",)))
    if len(match_conditions) > CONDITIONS_MAX:
        causes.append(
            checks.too_many(f"{path}.matchConditions", len(match_conditions), CONDITIONS_MAX)
        )
        return ()
    compiled_conditions: dict[str, Condition] = {}
    for item_path, condition in trees.indexed(config, "matchConditions", f"{path}."):
        text = trees.text_at(condition, "expression")
        if not text.strip():
            causes.append(checks.required(f"{item_path}.expression"))
        elif text in compiled_conditions:
            causes.append(checks.duplicate(f"{item_path}.expression", text))
        else:
            try:
                compiled_conditions[text] = compile_(text)
            except ValueError as error:
                causes.append(checks.invalid(f"{item_path}.expression", text, str(error)))
    return tuple(compiled_conditions.values())
