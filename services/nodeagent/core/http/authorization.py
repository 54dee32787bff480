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
"""RBAC verbs by HTTP method. Other methods have no verb, so only a wildcard rule allows them."""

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

PROXY: Final = "proxy"


def subresources(path: str) -> tuple[str, ...]:
    """Return the subresources that can authorize a path, in the order to check them."""
    fine_grained = next(
        (name for prefix, name in FINE_GRAINED.items() if _is_below(path, prefix)), None
    )
    coarse = next((name for prefix, name in COARSE.items() if _is_below(path, prefix)), PROXY)
    return (coarse,) if fine_grained is None else (fine_grained, coarse)


def _is_below(path: str, prefix: str) -> bool:
    return path == prefix or path.startswith(f"{prefix}/")
