"""The Secrets that the ServiceAccount plugin lets a pod use."""

import pytest

from pybernetes.services.apiserver.admission.service_account import ServiceAccount
from tests.support.admission import Objects, rejection_message

PREFIX = 'pods "web" is forbidden: '
REFUSAL = "is not allowed because service account default does not reference that"


def plugin(enforces="true"):
    annotations = {"kubernetes.io/enforce-mountable-secrets": enforces}
    metadata = {"name": "default", "namespace": "default", "annotations": annotations}
    listed = {"secrets": [{"name": "own"}], "imagePullSecrets": [{"name": "pull"}]}
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata, **listed}
    return ServiceAccount(Objects(account))


def uses_of(secret):
    """Return each way to use a Secret, as a pod spec, by its description in an error."""
    variable = {"name": "A", "valueFrom": {"secretKeyRef": {"name": secret, "key": "k"}}}
    with_env = [{"name": "c", "env": [variable]}]
    with_env_from = [{"name": "c", "envFrom": [{"secretRef": {"name": secret}}]}]
    return {
        "volume with": {"volumes": [{"name": "v", "secret": {"secretName": secret}}]},
        "container c with envVar A referencing": {"containers": with_env},
        "container c with envFrom referencing": {"containers": with_env_from},
        "init container c with envFrom referencing": {"initContainers": with_env_from},
        "ephemeral container c with envVar A referencing": {"ephemeralContainers": with_env},
    }


@pytest.mark.parametrize("use", uses_of(""))
async def test_annotated_account_limits_a_pod_to_its_secrets(use):
    write = {"old": {}, "subresource": "ephemeralcontainers"} if "ephemeral" in use else {}
    own = uses_of("own")[use]
    other = uses_of("other")[use]
    assert await rejection_message(plugin(), "Pod", spec=own, **write) == ""
    assert await rejection_message(plugin("false"), "Pod", spec=other, **write) == ""
    assert await rejection_message(plugin(), "Pod", spec=other, **write) == (
        f'{PREFIX}{use} secret.secretName="other" {REFUSAL} secret'
    )


async def test_image_pull_secrets_have_a_list_of_their_own():
    spec = {"imagePullSecrets": [{"name": "pull"}, {"name": "own"}]}
    assert await rejection_message(plugin(), "Pod", spec=spec) == (
        f'{PREFIX}imagePullSecrets[1].name="own" {REFUSAL} imagePullSecret'
    )


async def test_older_pod_with_an_unlisted_secret_can_get_an_ephemeral_container():
    spec = {**uses_of("other")["volume with"], "ephemeralContainers": [{"name": "c"}]}
    write = {"old": {}, "subresource": "ephemeralcontainers"}
    assert await rejection_message(plugin(), "Pod", spec=spec, **write) == ""


@pytest.mark.parametrize(
    ("spec", "what"),
    [({"serviceAccountName": "a"}, "service accounts"), (uses_of("own")["volume with"], "secrets")],
)
async def test_mirror_pod_has_no_credentials(spec, what):
    metadata = {"annotations": {"kubernetes.io/config.mirror": "x"}}
    assert await rejection_message(plugin(), "Pod", metadata=metadata, spec=spec) == (
        f"{PREFIX}a mirror pod may not reference {what}"
    )
