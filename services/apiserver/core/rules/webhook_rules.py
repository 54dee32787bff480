"""Validation of a webhook's clientConfig and review versions.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/util/webhook/validation.go.
"""

from collections.abc import Sequence
from typing import Any, Final

from pybernetes.formats.urls import urlsplit
from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import trees
from . import checks
from .checks import Causes

REVIEW_VERSIONS: Final = ("v1", "v1beta1")
"""The review versions, of which a webhook must support at least one."""

_FORMAT_HINT: Final = "; desired format: https://host[/path]"


def client_config(field: str, config: Json) -> Causes:
    """Require exactly one of a valid `url` or `service`."""
    url = config.get("url")
    service = config.get("service")
    if (url is None) == (service is None):
        yield checks.required(field, "exactly one of url or service is required")
    elif url is not None:
        yield from _validate_url(f"{field}.url", url)
    else:
        yield from _validate_service(f"{field}.service", trees.dict_at(config, "service"))


def review_versions(field: str, versions: Sequence[str]) -> Causes:
    """Require valid, unique review versions, including at least one supported version."""
    for index, version in enumerate(versions):
        if version in versions[:index]:
            yield checks.invalid(f"{field}[{index}]", version, "duplicate version")
        else:
            yield from checks.named(f"{field}[{index}]", version, names.dns1035_label_errors)
    if not set(versions) & set(REVIEW_VERSIONS):
        detail = f"must include at least one of {', '.join(REVIEW_VERSIONS)}"
        yield checks.invalid(field, versions, detail)


def _validate_url(field: str, url: str) -> Causes:
    try:
        parts = urlsplit(url)
    except ValueError as error:
        yield checks.required(field, f"url must be a valid URL: {error}{_FORMAT_HINT}")
        return
    user, _, host = parts.netloc.rpartition("@")
    if parts.scheme != "https":
        detail = f"'https' is the only allowed URL scheme{_FORMAT_HINT}"
        yield checks.invalid(field, parts.scheme, detail)
    if not host:
        yield checks.invalid(field, host, f"host must be specified{_FORMAT_HINT}")
    for value, detail in (
        (user, "user information is not permitted in the URL"),
        (parts.fragment, "fragments are not permitted in the URL"),
        (parts.query, "query parameters are not permitted in the URL"),
    ):
        if value:
            yield checks.invalid(field, value, detail)


def _validate_service(field: str, service: Json) -> Causes:
    # Kubernetes swaps the two: it reports the namespace if the name is missing, and vice versa.
    for missing, reported in (("namespace", "name"), ("name", "namespace")):
        if not service.get(missing):
            yield checks.required(f"{field}.{reported}")
    port: Any = service.get("port", 443)
    for message in names.port_number_errors(port):
        yield checks.invalid(f"{field}.port", port, f"port is not valid: {message}")
    path = service.get("path") or "/"
    if path == "/":
        return
    if path == "//":
        yield checks.invalid(f"{field}.path", path, "segment[0] may not be empty")
        return
    if not path.startswith("/"):
        yield checks.invalid(f"{field}.path", path, "must start with a '/'")
    for index, segment in enumerate(path[1:].removesuffix("/").split("/")):
        if not segment:
            yield checks.invalid(f"{field}.path", path, f"segment[{index}] may not be empty")
        else:
            for message in names.dns1123_subdomain_errors(segment):
                yield checks.invalid(f"{field}.path", path, f"segment[{index}]: {message}")
