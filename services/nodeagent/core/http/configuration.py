"""`/configz`: the node's settings as the equivalent KubeletConfiguration. Pure."""

from typing import Final

import msgspec

from pybernetes.machinery import durations
from pybernetes.machinery.resource import Json

from ...config import Config
from ..node.settings import API_VERSION, KIND, Bytes, Seconds, Settings
from ..resources.thresholds import DEFAULT_HARD

NANOS: Final = 1_000_000_000


def configuration(config: Config, settings: Settings) -> Json:
    """Return the effective configuration, merged from the config file and the flags."""
    host, _, port = config.listen.rpartition(":")
    own = _spelled(settings)
    if settings.eviction_hard is None:
        own["evictionHard"] = dict(DEFAULT_HARD)
    return own | {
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


def _spelled(settings: msgspec.Struct) -> Json:
    """Return the fields as a config file has them: durations and sizes with units."""
    told = msgspec.to_builtins(settings, enc_hook=str)
    own: Json = {name: value for name, value in told.items() if value is not None}
    for field in msgspec.structs.fields(settings):
        value = getattr(settings, field.name)
        if isinstance(value, Seconds):
            own[field.encode_name] = durations.format(round(value * NANOS))
        elif isinstance(value, Bytes):
            own[field.encode_name] = str(int(value))
        elif isinstance(value, msgspec.Struct):
            own[field.encode_name] = _spelled(value)
    return own
