"""Parses an AuthorizationConfiguration: the authorizers, in order.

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
_WEBHOOK: Final = {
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
    "authorizers": [{"type": str, "name": str, "webhook": _WEBHOOK}]
}

WEBHOOK: Final = "Webhook"
MODES: Final = ("AlwaysAllow", "AlwaysDeny", "Node", "RBAC", WEBHOOK)
REVIEWS: Final = ("v1", "v1beta1")
CONDITIONS_MAX: Final = 64
_TIMEOUT_MAX_S: Final = 30.0
_POLICIES: Final = ("NoOpinion", "Deny")
_FILE: Final = "KubeConfigFile"
_SECOND: Final = 1e9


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
    if not trees.items(tree, "authorizers"):
        causes.append(
            checks.required("authorizers", "at least one authorization mode must be defined")
        )
    types: set[str] = set()
    seen_names: set[str] = set()
    for path, each in trees.indexed(tree, "authorizers"):
        kind = trees.text(each, "type")
        name = trees.text(each, "name")
        if not kind:
            causes.append(checks.required(f"{path}.type"))
        elif kind not in MODES:
            causes.append(checks.not_supported(f"{path}.type", kind, MODES))
        elif kind in types and kind != WEBHOOK:
            causes.append(checks.duplicate(f"{path}.type", kind))
        else:
            types.add(kind)
            causes += _name_faults(f"{path}.name", name, seen_names)
            seen_names.add(name)
            webhook = _webhook(path, each, kind, compile_, causes)
            modes.append(Mode(kind, name, webhook))
    return modes, causes


def _name_faults(path: str, name: str, seen_names: set[str]) -> Iterator[Cause]:
    if not name:
        yield checks.required(path)
    elif name in seen_names:
        yield checks.duplicate(path, name)
    elif faults := list(names.dns1123_subdomain(name)):
        yield checks.invalid(path, name, f"authorizer name is invalid: {', '.join(faults)}")


def _webhook(
    path: str, each: Json, kind: str, compile_: Compile, causes: list[Cause]
) -> Webhook | None:
    config = trees.at(each, "webhook")
    if kind != WEBHOOK:
        if config is not None:
            detail = "may only be specified when type=Webhook"
            causes.append(checks.invalid(f"{path}.webhook", "non-null", detail))
        return None
    if config is None:
        causes.append(checks.required(f"{path}.webhook", "required when type=Webhook"))
        return None
    before = len(causes)
    timeout_s = _duration_s(f"{path}.timeout", trees.text(config, "timeout"), causes)
    if len(causes) == before and not 0 < timeout_s <= _TIMEOUT_MAX_S:
        detail = "must be > 0s and <= 30s"
        causes.append(checks.invalid(f"{path}.timeout", config["timeout"], detail))
    allowed_s = _cache_ttl_s(path, config, "authorizedTTL", "5m", "cacheAuthorizedRequests", causes)
    refused_s = _cache_ttl_s(
        path, config, "unauthorizedTTL", "30s", "cacheUnauthorizedRequests", causes
    )
    version = _one_of(path, config, "subjectAccessReviewVersion", REVIEWS, causes)
    policy = _one_of(path, config, "failurePolicy", _POLICIES, causes)
    conditions = _conditions(path, config, compile_, causes)
    file = _file(f"{path}.connectionInfo", trees.members(config, "connectionInfo"), causes)
    if len(causes) > before:
        return None
    return Webhook(
        file=Path(file),
        version=version,
        allowed_s=allowed_s,
        refused_s=refused_s,
        timeout_s=timeout_s,
        denies_on_failure=policy == "Deny",
        conditions=conditions,
    )


def _duration_s(path: str, text: str, causes: list[Cause]) -> float:
    if not text:
        causes.append(checks.required(path))
        return 0.0
    try:
        return durations.parse(text) / _SECOND
    except ValueError as error:
        causes.append(checks.invalid(path, text, str(error)))
        return 0.0


def _cache_ttl_s(
    path: str, config: Json, field: str, default: str, switch: str, causes: list[Cause]
) -> float:
    """Parse a cache TTL; 0 if caching is switched off."""
    ttl_s = _duration_s(f"{path}.{field}", trees.text(config, field) or default, causes)
    if ttl_s < 0:
        causes.append(checks.invalid(f"{path}.{field}", config[field], "must be > 0s"))
    return 0.0 if trees.at(config, switch) is False else ttl_s


def _one_of(
    path: str, config: Json, field: str, supported: tuple[str, ...], causes: list[Cause]
) -> str:
    value = trees.text(config, field)
    if not value:
        causes.append(checks.required(f"{path}.{field}"))
    elif value not in supported:
        causes.append(checks.not_supported(f"{path}.{field}", value, supported))
    return value


def _file(path: str, connection: Json, causes: list[Cause]) -> str:
    kind = trees.text(connection, "type")
    file = trees.text(connection, "kubeConfigFile")
    if not kind:
        causes.append(checks.required(f"{path}.type"))
    elif kind != _FILE:  # InClusterConfig is unsupported: this server never runs as a pod
        causes.append(checks.not_supported(f"{path}.type", kind, (_FILE,)))
    elif not file:
        causes.append(checks.required(f"{path}.kubeConfigFile"))
    elif not file.startswith("/"):
        causes.append(checks.invalid(f"{path}.kubeConfigFile", file, "must be an absolute path"))
    return file


def _conditions(
    path: str, config: Json, compile_: Compile, causes: list[Cause]
) -> tuple[Condition, ...]:
    match_conditions = trees.items(config, "matchConditions")
    field = "matchConditionSubjectAccessReviewVersion"
    version = trees.text(config, field)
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
        text = trees.text(condition, "expression")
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
