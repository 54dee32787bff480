"""Reads the Secrets of Ingresses for a diagnosis, and checks them as the controller does."""

import base64
from typing import Final

from pybernetes.api.core_v1 import Secret
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors, well_known

from .core.snapshot import SecretContent, Snapshot
from .evidence import Gap

SECRETS_MAX: Final = 200
"""How many Secrets one diagnosis reads; each costs a request."""


async def read_secrets(
    client: ObjectsClient, snapshot: Snapshot, keys: list[tuple[str, str]]
) -> list[Gap]:
    """Replace a snapshot's Secrets with those that `keys` give by namespace and name.

    Return the reasons why some could not be read.
    """
    secrets: dict[tuple[str, str], SecretContent] = {}
    gaps = set()
    if len(keys) > SECRETS_MAX:
        gaps.add(Gap("secrets", f"only the first {SECRETS_MAX} of Ingresses are read"))
    for namespace, name in keys[:SECRETS_MAX]:
        try:
            secret = await client.get(Secret, name, namespace)
            data = {key: base64.b64decode(value) for key, value in secret.data.items()}
            secrets[namespace, name] = _content_of(secret, data)
        except errors.NotFound, errors.BadRequest:  # the latter for an impossible name
            tls_error = f"Secret {namespace}/{name} does not exist"
            secrets[namespace, name] = SecretContent(tls_error=tls_error)
        except errors.ApiError as error:
            gaps.add(Gap.of("secrets", error))
            # Permission can differ by Secret, but any other error would probably repeat.
            if not isinstance(error, errors.Forbidden):
                break
    snapshot.secrets = secrets
    snapshot.secrets_not_fetched = set(keys) - secrets.keys()
    return sorted(gaps)


def _content_of(secret: Secret, data: dict[str, bytes]) -> SecretContent:
    """Return a Secret's decoded `data` with its certificate, or with why it has none."""
    from pybernetes.services.proxy.routes.certificates import parse_secret

    if secret.type != well_known.TLS_SECRET:
        meta = secret.metadata
        name = f"{meta.namespace}/{meta.name}"
        tls_error = f"Secret {name} has type {secret.type}, not {well_known.TLS_SECRET}"
        return SecretContent(data, tls_error=tls_error)
    certificate_or_error = parse_secret(secret)
    if isinstance(certificate_or_error, str):
        return SecretContent(data, tls_error=certificate_or_error)
    return SecretContent(data, certificate=certificate_or_error)
