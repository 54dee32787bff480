"""The ConfigMap `coredns`, which scripts read and extend. Pure."""

from typing import Any

NAMESPACE = "kube-system"


def config_map(cluster_domain: str) -> dict[str, Any]:
    """Return a ConfigMap whose Corefile describes the defaults of cluster DNS.

    Differs: kind's also has plugins that cluster DNS would ignore, such as `cache` and `health`.
    """
    corefile = f"""\
.:53 {{
    errors
    kubernetes {cluster_domain} in-addr.arpa ip6.arpa {{
       pods insecure
       fallthrough in-addr.arpa ip6.arpa
    }}
    forward . /etc/resolv.conf
    loop
    reload
    loadbalance
}}
"""
    return {"metadata": {"name": "coredns"}, "data": {"Corefile": corefile}}
