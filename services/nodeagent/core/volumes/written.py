"""Computes the files of configMap, secret, downwardAPI and projected volumes.

This module does no I/O. `ips` are the host's IP and the pod's, for the downward API.

Source: Kubernetes pkg/volume/configmap, secret, downwardapi, projected.
"""

import base64
import posixpath
from collections.abc import Iterator, Sequence

from pybernetes.api.core_v1 import (
    DownwardAPIVolumeFile,
    KeyToPath,
    Pod,
    ServiceAccountTokenProjection,
    Volume,
    VolumeProjection,
)

from ..pods.environment import (
    ConfigError,
    References,
    SourceId,
    TokenKey,
    config_map_data,
    field_value,
    resource_value,
    secret_data,
)
from ..pods.identity import fs_group, fs_user
from .kinds import File, Written

DEFAULT_MODE = 0o644
PRIVATE_MODE = 0o600
"""The file mode for files that only the pod's user may read."""
TOKEN_LIFETIME_S = 3600
"""The default `expirationSeconds` of a service account token."""


def written_volume(
    pod: Pod, volume: Volume, references: References, ips: tuple[str, str]
) -> Written | None:
    """Return the files of a volume; None if the agent does not write this volume type."""
    name = volume.name
    if (config_map := volume.config_map) is not None:
        mode = _or_default(config_map.default_mode, DEFAULT_MODE)
        optional = bool(config_map.optional)
        return Written(
            name,
            tuple(_config_map_files(references, config_map.name, config_map.items, mode, optional)),
        )
    if (secret := volume.secret) is not None:
        mode = _or_default(secret.default_mode, DEFAULT_MODE)
        optional = bool(secret.optional)
        files = _secret_files(references, secret.secret_name, secret.items, mode, optional)
        return Written(name, tuple(files), in_memory=True)
    if (downward := volume.downward_api) is not None:
        mode = _or_default(downward.default_mode, DEFAULT_MODE)
        return Written(
            name,
            tuple(_downward_api_files(pod, downward.items, references, mode, ips)),
            in_memory=True,
        )
    if (projected := volume.projected) is not None:
        mode = _or_default(projected.default_mode, DEFAULT_MODE)
        by_path = {  # if two sources have the same path, the last one wins
            file.path: file
            for index, source in enumerate(projected.sources)
            for file in _projected_files(pod, (name, index), source, references, mode, ips)
        }
        return Written(name, tuple(by_path.values()), in_memory=True)
    return None


def projections(pod: Pod) -> Iterator[tuple[SourceId, VolumeProjection]]:
    """Yield the sources of a pod's projected volumes."""
    for volume in pod.spec.volumes:
        if volume.projected:
            for index, source in enumerate(volume.projected.sources):
                yield (volume.name, index), source


def token_keys(pod: Pod) -> list[TokenKey]:
    """Return the distinct service account tokens that a pod's volumes project."""
    sources = (source.service_account_token for _, source in projections(pod))
    return list(dict.fromkeys(_token_key(source) for source in sources if source is not None))


def relative_path(path: str) -> str:
    """Normalize a relative path. Raises ConfigError if it escapes the volume."""
    if not path:
        return ""
    normal = posixpath.normpath(path)
    if normal.startswith(("/", "../")) or normal == "..":
        raise ConfigError(f"unable to provision SubPath `{path}`: must not contain '..'")
    return normal


def _or_default(value: int | None, default: int) -> int:
    return default if value is None else value


def _token_key(source: ServiceAccountTokenProjection) -> TokenKey:
    return TokenKey(source.audience, _or_default(source.expiration_seconds, TOKEN_LIFETIME_S))


def _projected_files(
    pod: Pod,
    source_id: SourceId,
    source: VolumeProjection,
    references: References,
    mode: int,
    ips: tuple[str, str],
) -> Iterator[File]:
    """Yield the files of one source. `source_id` is its volume's name and its index there."""
    user = fs_user(pod)
    # Credentials can be private only if the pod names the user or group that must read them.
    has_known_reader = user is not None or fs_group(pod) is not None
    credentials_mode = PRIVATE_MODE if has_known_reader else mode
    if (config_map := source.config_map) is not None:
        optional = bool(config_map.optional)
        yield from _config_map_files(references, config_map.name, config_map.items, mode, optional)
    elif (secret := source.secret) is not None:
        yield from _secret_files(references, secret.name, secret.items, mode, bool(secret.optional))
    elif source.downward_api is not None:
        yield from _downward_api_files(pod, source.downward_api.items, references, mode, ips)
    elif (token := source.service_account_token) is not None:
        text = references.tokens[_token_key(token)]
        yield File(relative_path(token.path), text.encode(), credentials_mode, user)
    elif (bundle := source.cluster_trust_bundle) is not None:
        from .trust_bundles import trust_anchors

        content = trust_anchors(bundle, references.trust_bundles)
        yield File(relative_path(bundle.path), content, credentials_mode, user)
    elif (certificate := source.pod_certificate) is not None:
        no_signer_text = (
            f"no certificate for the pod: this cluster has no signer {certificate.signer_name}"
        )
        issued = references.certificates.get(source_id, no_signer_text)
        if isinstance(issued, str):  # the reason why there is no certificate
            raise ConfigError(issued)
        for path, content in (
            (certificate.credential_bundle_path, issued.key + issued.chain),
            (certificate.key_path, issued.key),
            (certificate.certificate_chain_path, issued.chain),
        ):
            if path:
                yield File(relative_path(path), content, credentials_mode, user)


def _config_map_files(
    references: References, name: str, items: Sequence[KeyToPath], mode: int, optional: bool
) -> Iterator[File]:
    texts = config_map_data(references, name, optional=optional)
    data = {key: value.encode() for key, value in texts.items()}
    config_map = references.config_maps.get(name)
    if config_map is not None:
        data |= {key: base64.b64decode(value) for key, value in config_map.binary_data.items()}
    return _select_files(
        data, items, mode, optional, "configmap references non-existent config key"
    )


def _secret_files(
    references: References, name: str, items: Sequence[KeyToPath], mode: int, optional: bool
) -> Iterator[File]:
    data = secret_data(references, name, optional=optional)
    return _select_files(data, items, mode, optional, "references non-existent secret key")


def _select_files(
    data: dict[str, bytes],
    items: Sequence[KeyToPath],
    mode: int,
    optional: bool,
    missing_key_text: str,
) -> Iterator[File]:
    """Yield a file for each of `items`, or for every key if there are no items.

    Raises ConfigError, with `missing_key_text`, if a key is absent and not optional.
    """
    if not items:
        yield from (File(key, value, mode) for key, value in sorted(data.items()))
    for item in items:
        if item.key in data:
            yield File(relative_path(item.path), data[item.key], _or_default(item.mode, mode))
        elif not optional:
            raise ConfigError(f"{missing_key_text}: {item.key}")


def _downward_api_files(
    pod: Pod,
    items: Sequence[DownwardAPIVolumeFile],
    references: References,
    mode: int,
    ips: tuple[str, str],
) -> Iterator[File]:
    for item in items:
        if (field_ref := item.field_ref) is not None:
            host_ip, pod_ip = ips
            text = field_value(pod, field_ref.field_path, host_ip, pod_ip)
        elif (ref := item.resource_field_ref) is not None:
            text = resource_value(pod, container=None, ref=ref, allocatable=references.allocatable)
        else:
            continue
        yield File(relative_path(item.path), text.encode(), _or_default(item.mode, mode))
