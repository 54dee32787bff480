"""Tells which of the Kubernetes flags that we lack may be dropped, for kind and envtest. Pure.

A setting is *harmless* if it cannot change the result of a test: it tunes logs or speed, or it asks
for what we do anyway. The stand-ins accept a harmless setting silently, and refuse any other that
they cannot honour.
"""

import re
from collections.abc import Iterable, Mapping

from pybernetes.machinery import releases

type Harmless = Mapping[str, str]
"""Harmless settings, as regular expressions: the values for each name."""

ANY = ".*"
LOGGING: Harmless = {
    "v|vmodule|logging-format|log-flush-frequency|(also)?logtostderr|stderrthreshold": ANY,
    "(contention-)?profiling": ANY,
}
API_CLIENT: Harmless = {"kube-api-(qps|burst|content-type)": ANY}
LEADER_ELECTION: Harmless = {"leader-elect-(lease-duration|renew-deadline|retry-period)": ANY}
"""There is one replica, so no election is contested."""
APISERVER: Harmless = {
    **LOGGING,
    "allow-privileged": "true",
    "audit-log-format": "json",
    "delete-collection-workers|(default-)?watch-cache-sizes?": ANY,
    "enable-aggregator-routing": ANY,
    "enable-garbage-collector": "true",
    "insecure-bind-address": ANY,  # older versions of envtest pass it, with --insecure-port=0
    "kubelet-preferred-address-types": "InternalIP(,.*)?",
    "storage-backend": "etcd3",
}
CONTROLLER_MANAGER: Harmless = {
    **LOGGING,
    **API_CLIENT,
    **LEADER_ELECTION,
    "allocate-node-cidrs|use-service-account-credentials": "true",
}
SCHEDULER: Harmless = {**LOGGING, **API_CLIENT, **LEADER_ELECTION}
ETCD: Harmless = {
    "log-(level|outputs|format)|logger|debug|enable-pprof": ANY,
    "heartbeat-interval|election-timeout|snapshot-count|max-(snapshots|wals)": ANY,
    "backend-batch-(interval|limit)|initial-advertise-peer-urls": ANY,
}


def is_harmless(harmless: Harmless, name: str, values: Iterable[str]) -> bool:
    """Return whether a table lists a setting with all of these values."""
    for name_pattern, value_pattern in harmless.items():
        if re.fullmatch(name_pattern, name):
            return all(re.fullmatch(value_pattern, value, re.DOTALL) for value in values)
    return False


def runtime_config_problem(minor: int, entry: str) -> str:
    """Return why an entry of --runtime-config is not harmless; "" if it is."""
    from pybernetes.schema import scheme  # slow to load

    release = releases.Release(minor)
    served = {"api/ga", "api/v1", "v1"}
    for definition in scheme.load().resources():
        resource = definition.resource
        if release.serves(resource.group, resource.plural, resource.version):
            served |= {resource.api_version, f"{resource.api_version}/{resource.plural}"}
    api, _, value = entry.partition("=")
    if value.lower() not in ("", "true", "false"):
        return "must be true or false"
    if value.lower() == "false":
        return "APIs cannot be disabled" if api in served or api == "api/all" else ""
    return "" if api in served else "alpha and beta APIs are not served"
