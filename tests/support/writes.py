"""Runs the API server's write pipeline without a server: the stored object, or the error.

For example, `create_errors("Pod", spec={"containers": []})` returns `["spec.containers: Required
value"]`.
"""

import copy
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from functools import cache
from typing import Any

from pybernetes.component.ids import SequentialIds
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.errors import Invalid
from pybernetes.machinery.releases import DEFAULT, NEWEST, Release
from pybernetes.machinery.resource import Json
from pybernetes.schema import equality, normalise, scheme, validate
from pybernetes.services.apiserver.core import meta, strategies
from pybernetes.services.apiserver.core.resource import Context
from pybernetes.services.apiserver.core.served_resources import ServedResources
from pybernetes.services.apiserver.core.writing import validation

NOW = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
CONTAINER = {"name": "c", "image": "nginx:1.25"}


def create(kind: str, api_version: str = "v1", *, name: str = "web", **parts: Any) -> Json:
    """Return the new object as it would be stored. Raises Invalid."""
    resource_type = _served(kind, api_version)
    resource = resource_type.resource
    metadata = {"name": name, **parts.pop("metadata", {})}
    obj: Json = {"apiVersion": api_version, "kind": kind, "metadata": metadata, **parts}
    obj = copy.deepcopy(obj)
    assert normalise.normalise(resource_type.type, obj) == []
    strategy = strategies.of(resource_type)
    strategy.default(obj)
    namespace = "default" if resource.namespaced else ""
    meta.prepare_metadata_for_create(obj, resource, namespace, NOW, SequentialIds())
    strategy.prepare_for_create(obj, Context(now=NOW))
    validation.check_create(obj, resource, strategy, validate.validate(resource_type.type, obj))
    obj["metadata"]["resourceVersion"] = "1"
    return obj


def update(old: Json, change: Callable[[Json], Any], *, subresource: str = "") -> Json:
    """Return `old` as it would be stored after an update that applies `change`. Raises Invalid."""
    new = copy.deepcopy(old)
    change(new)
    new = copy.deepcopy(new)  # do not alias values that `change` inserted
    resource_type = _served(old["kind"], old["apiVersion"])
    resource = resource_type.resource
    strategy = strategies.of(resource_type)
    normalise.normalise(resource_type.type, new)
    strategy.default(new)
    namespace = old["metadata"].get("namespace", "")
    name = old["metadata"]["name"]
    meta.check_version_is_named(new, resource, strategy, name)
    meta.prepare_metadata_for_update(new, old, resource, name=name, namespace=namespace)
    old = equality.aligned(resource_type.type, old, new, is_status=subresource == "status")
    strategy.prepare_for_update(new, old, Context(now=NOW, subresource=subresource))
    validation.check_update(
        new,
        old,
        resource,
        strategy,
        validate.validate(resource_type.type, new),
        validate.validate_update(resource_type.type, new, old),
        subresource=subresource,
    )
    return new


def create_errors(kind: str, api_version: str = "v1", **parts: Any) -> list[str]:
    """Return the validation errors of a create, in order; empty if it is valid."""
    return errors_of(lambda: create(kind, api_version, **parts))


def update_errors(old: Json, change: Callable[[Json], Any], *, subresource: str = "") -> list[str]:
    """Return the validation errors of an update, in order; empty if it is valid."""
    return errors_of(lambda: update(old, change, subresource=subresource))


def format_causes(causes: Iterable[Cause]) -> list[str]:
    """Format causes as `field: message`, as a client prints them."""
    return [f"{cause.field}: {cause.message}" for cause in causes]


def pod_template(**spec: Any) -> Json:
    """Return a template for pods with the label `app: web`; arguments are fields of its spec."""
    return {
        "metadata": {"labels": {"app": "web"}},
        "spec": {"containers": [dict(CONTAINER)], **spec},
    }


def errors_of(write: Callable[[], Json]) -> list[str]:
    """Return the validation errors of a write, in order; empty if it succeeds."""
    try:
        write()
    except Invalid as error:
        return format_causes(error.causes)
    return []


@cache
def served_in(release: Release) -> ServedResources:
    """Return the resources of a release, with its strategies and with all fields."""
    return ServedResources(scheme.load(), release)


def _served(kind: str, api_version: str) -> scheme.ResourceType:
    group, _, version = api_version.rpartition("/")
    resource_type = served_in(DEFAULT).by_kind(group, version, kind)
    resource_type = resource_type or served_in(NEWEST).by_kind(group, version, kind)
    assert resource_type is not None, f"no kind {kind} in {api_version}"
    return resource_type


def set_spec(**spec: Any) -> Callable[[Json], None]:
    return lambda new: new["spec"].update(spec)
