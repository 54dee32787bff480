"""Kubelet API authorization: maps a path to node subresources, any of which suffices. Pure.

Source: kubelet, pkg/kubelet/server/auth.go.
"""

from typing import Final

VERBS: Final = {
    "POST": "create",
    "GET": "get",
    "PUT": "update",
    "PATCH": "patch",
    "DELETE": "delete",
}
"""Other methods map to no verb, so only a wildcard RBAC rule allows them."""

FINE_GRAINED: Final = {
    "/pods": "pods",
    "/healthz": "healthz",
    "/configz": "configz",
    "/runningpods": "pods",
}
"""Paths authorized by either their own subresource or `nodes/proxy`."""

COARSE: Final = {
    "/stats": "stats",
    "/metrics": "metrics",
    "/logs": "log",
    "/checkpoint": "checkpoint",
    "/statusz": "statusz",
    "/flagz": "configz",
}
"""Paths authorized only by their own subresource."""

WHOLE: Final = "proxy"


def subresources(path: str) -> tuple[str, ...]:
    """Return the subresources that can authorize a path, in the order to check them."""
    own = next((name for top, name in FINE_GRAINED.items() if _is_below(path, top)), None)
    other = next((name for top, name in COARSE.items() if _is_below(path, top)), WHOLE)
    return (other,) if own is None else (own, other)


def _is_below(path: str, top: str) -> bool:
    return path == top or path.startswith(f"{top}/")
