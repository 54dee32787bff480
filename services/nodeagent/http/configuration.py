"""`/configz`: the node's settings as the equivalent KubeletConfiguration. Pure."""

from typing import Final

import msgspec

from pybernetes.machinery import durations
from pybernetes.machinery.resource import Json

from ..config import Config
from ..core.node.settings import API_VERSION, KIND, Bytes, Seconds, Settings
from ..core.resources.thresholds import DEFAULT_HARD

NANOS: Final = 1_000_000_000


def configuration(config: Config, settings: Settings) -> Json:
    """Return the effective configuration, merged from the config file and the flags."""
    host, _, port = config.listen.rpartition(":")
    fields = _to_json(settings)
    if settings.eviction_hard is None:
        fields["evictionHard"] = dict(DEFAULT_HARD)
    return fields | {
        "kind": KIND,
        "apiVersion": API_VERSION,
        "address": host.strip("[]"),
        "port": int(port),
        "tlsCertFile": str(config.tls_cert or ""),
        "tlsPrivateKeyFile": str(config.tls_key or ""),
        "authentication": {
            "x509": {"clientCAFile": str(config.tls_ca or "")},
            "webhook": {"enabled": True, "cacheTTL": "2m0s"},
            "anonymous": {"enabled": False},
        },
        "authorization": {
            "mode": "Webhook",
            "webhook": {"cacheAuthorizedTTL": "5m0s", "cacheUnauthorizedTTL": "30s"},
        },
        "clusterDomain": config.cluster_domain,
        "clusterDNS": [config.dns_address],
        "podCIDR": config.pod_cidr,
        "resolvConf": str(config.resolv_conf),
        "registerNode": config.register_node,
        "nodeStatusMaxImages": config.node_status_max_images,
        "nodeStatusUpdateFrequency": durations.format(round(config.heartbeat_s * NANOS)),
        "enableServer": True,
        "enableDebuggingHandlers": True,
        "enableSystemLogHandler": True,
        "enableProfilingHandler": False,
        "enableDebugFlagsHandler": False,
    }


def _to_json(settings: msgspec.Struct) -> Json:
    """Return the fields as a config file has them: durations and sizes with units."""
    builtins = msgspec.to_builtins(settings, enc_hook=str)
    fields: Json = {name: value for name, value in builtins.items() if value is not None}
    for field in msgspec.structs.fields(settings):
        value = getattr(settings, field.name)
        if isinstance(value, Seconds):
            fields[field.encode_name] = durations.format(round(value * NANOS))
        elif isinstance(value, Bytes):
            fields[field.encode_name] = str(int(value))
        elif isinstance(value, msgspec.Struct):
            fields[field.encode_name] = _to_json(value)
    return fields
