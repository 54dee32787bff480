"""Deprecation warnings for CRD versions.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/
customresource_handler.go, defaultDeprecationWarning.
"""

from pybernetes.machinery.api_versions import rank
from pybernetes.machinery.resource import Resource

from .definition import Definition


def warning(definition: Definition, resource: Resource) -> str:
    """Return the warning of a version, "" if it is not deprecated."""
    version = next(
        candidate for candidate in definition.versions if candidate.name == resource.version
    )
    if not version.is_deprecated:
        return ""
    if version.deprecation:
        return version.deprecation
    # A newer or more stable version has a lower rank.
    newer = [
        candidate.name
        for candidate in definition.versions
        if candidate.is_served
        and not candidate.is_deprecated
        and rank(candidate.name) < rank(version.name)
    ]
    text = f"{resource.api_version} {resource.kind} is deprecated"
    if not newer:
        return text
    return f"{text}; use {resource.group}/{min(newer, key=rank)} {resource.kind}"
