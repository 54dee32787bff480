"""Reads the Secrets of Ingresses for a diagnosis, and checks them as the controller does."""

import base64
from typing import Final

from pybernetes.api.core_v1 import Secret
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors, well_known
from pybernetes.services.proxy.core.routes.references import TlsSecret

from .core.snapshot import SecretContent, Snapshot
from .evidence import Gap

SECRETS_MAX: Final = 200
"""How many Secrets one diagnosis reads; each costs a request."""


async def read_secrets(
    client: ObjectsClient, snapshot: Snapshot, keys: list[tuple[str, str]]
) -> list[Gap]:
    """Replace a snapshot's Secrets with those that `keys` give by namespace and name.

    Return the reasons why some could not be read, each as a `Gap` in the diagnosis' evidence.
    """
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
            # In place of a certificate, a SecretContent can hold the reason why there is none.
            secrets[namespace, name] = SecretContent(f"Secret {namespace}/{name} does not exist")
        except errors.ApiError as error:
            gaps.add(Gap.of("secrets", error))
            # Permission can differ by Secret, but any other error would probably repeat.
            if not isinstance(error, errors.Forbidden):
                break
    snapshot.secrets = secrets
    snapshot.unread_secrets = set(keys) - secrets.keys()
    return sorted(gaps)


def _certificate(secret: Secret) -> TlsSecret | str:
    """Return a Secret's certificate, or a message that says why it cannot be used for TLS."""
    from pybernetes.services.proxy.routes.certificates import parse_secret

    if secret.type != well_known.TLS_SECRET:
        meta = secret.metadata
        name = f"{meta.namespace}/{meta.name}"
        return f"Secret {name} has type {secret.type}, not {well_known.TLS_SECRET}"
    return parse_secret(secret)
