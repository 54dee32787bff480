"""Says which RBAC permissions allow a request to the kubelet API. Pure.

A request is authorized as a verb on a subresource of the Node, such as `get nodes/stats`. If a path
has several subresources, permission for one of them is enough.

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
    for prefix, subresource in FINE_GRAINED.items():
        if _is_below(path, prefix):
            return (subresource, PROXY)
    for prefix, subresource in COARSE.items():
        if _is_below(path, prefix):
            return (subresource,)
    return (PROXY,)


def _is_below(path: str, prefix: str) -> bool:
    return path == prefix or path.startswith(f"{prefix}/")
