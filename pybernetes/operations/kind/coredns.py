"""Builds the ConfigMap `coredns`, which scripts written for kind expect to read and extend."""

from typing import Any

NAMESPACE = "kube-system"


def config_map(cluster_domain: str) -> dict[str, Any]:
    """Return a ConfigMap whose Corefile describes the defaults of cluster DNS.

    Differs: the Corefile of a real kind cluster also has plugins that our DNS server would ignore,
    such as `cache` and `health`.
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
