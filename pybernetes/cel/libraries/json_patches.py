"""The CEL JSON patch library, available only to MutatingAdmissionPolicies.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/library/jsonpatch.go.
"""

from typing import Final

from ..overloads import Library, Overload
from ..types import STRING
from .costs import read_cost, rewrite_estimate


def escape_key(key: str) -> str:
    """Escape a key for use in a JSON patch path."""
    return key.replace("~", "~0").replace("/", "~1")


JSON_PATCHES: Final = Library(
    (
        Overload(
            "jsonpatch.escapeKey",
            parameters=(STRING,),
            result=STRING,
            function=escape_key,
            cost=read_cost,
            estimate=rewrite_estimate,
        ),
    )
)
