"""Reads the Secrets that Ingresses refer to, and checks them as the Ingress controller does."""

import base64
from typing import Final

from pybernetes.api.core_v1 import Secret
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors, well_known
from pybernetes.services.proxy.core.routes.references import TlsSecret

from .core.snapshot import SecretContent, Snapshot
from .evidence import Gap

SECRETS_MAX: Final = 200
"""Each Secret costs a request."""


async def read_secrets(
    client: ObjectsClient, snapshot: Snapshot, keys: list[tuple[str, str]]
) -> list[Gap]:
    """Replace a snapshot's Secrets with those of these namespaces and names."""
    secrets: dict[tuple[str, str], SecretContent] = {}
    gaps = set()
    if len(keys) > SECRETS_MAX:
        gaps.add(Gap("secrets", f"only the first {SECRETS_MAX} of Ingresses are read"))
    for namespace, name in keys[:SECRETS_MAX]:
        try:
            secret = await client.get(Secret, name, namespace)
            data = {key: base64.b64decode(value) for key, value in secret.data.items()}
            secrets[namespace, name] = SecretContent(_certificate(secret), data)
        except (errors.NotFound, errors.BadRequest):  # the latter for an impossible name
            secrets[namespace, name] = SecretContent(f"Secret {namespace}/{name} does not exist")
        except errors.ApiError as error:
            gaps.add(Gap.of("secrets", error))
            if not isinstance(error, errors.Forbidden):
                break
    snapshot.secrets, snapshot.unread_secrets = secrets, set(keys) - secrets.keys()
    return sorted(gaps)


def _certificate(secret: Secret) -> TlsSecret | str:
    from pybernetes.services.proxy.routes.certificates import parse_secret

    if secret.type != well_known.TLS_SECRET:
        meta = secret.metadata
        name = f"{meta.namespace}/{meta.name}"
        return f"Secret {name} has type {secret.type}, not {well_known.TLS_SECRET}"
    return parse_secret(secret)
