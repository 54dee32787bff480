"""Warnings about the finalizers of custom resources.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/
pkg/registry/customresource/validator.go.
"""

from typing import Final

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules.checks import STANDARD_FINALIZERS

_FIELD: Final = "metadata.finalizers"
_CLASH: Final = "to avoid accidental conflicts with other finalizer writers"


def warnings(new: Json, old: Json | None = None) -> list[str]:
    """Return warnings for the finalizers that a write adds."""
    old_finalizers = trees.list_at(old, _FIELD)
    messages = []
    for name in sorted(set(trees.list_at(new, _FIELD)).difference(old_finalizers)):
        syntax_errors = names.qualified_name_errors(name)
        messages += [f'{_FIELD}: "{name}": {error}' for error in syntax_errors]
        if "/" not in name and name not in STANDARD_FINALIZERS:
            path_hint = " including a path (/)" if "." in name else ""
            messages.append(
                f'{_FIELD}: "{name}": prefer a domain-qualified finalizer name{path_hint} {_CLASH}'
            )
    return messages
