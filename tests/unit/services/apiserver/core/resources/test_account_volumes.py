"""The token volume and imagePullSecrets that a pod gets from its ServiceAccount."""

from typing import Any

import pytest

from pybernetes.services.apiserver.core.resources.account_volumes import (
    MOUNT_PATH,
    PREFIX,
    complete,
)

ACCOUNT: dict[str, Any] = {"metadata": {"name": "robot", "uid": "1"}}


def pod(**spec: Any) -> dict[str, Any]:
    return {"metadata": {"name": "x"}, "spec": {"containers": [{"name": "main"}], **spec}}


def test_every_container_mounts_the_token() -> None:
    new_pod = pod(initContainers=[{"name": "first"}], volumes=[{"name": "own", "emptyDir": {}}])
    complete(new_pod, ACCOUNT)
    spec = new_pod["spec"]
    original, added = spec["volumes"]
    assert original == {"name": "own", "emptyDir": {}}
    assert added["name"].startswith(PREFIX)
    mount = {"name": added["name"], "readOnly": True, "mountPath": MOUNT_PATH}
    assert spec["containers"][0]["volumeMounts"] == [mount]
    assert spec["initContainers"][0]["volumeMounts"] == [mount]
    token, ca, namespace = added["projected"]["sources"]
    assert token == {"serviceAccountToken": {"expirationSeconds": 3607, "path": "token"}}
    assert ca["configMap"]["name"] == "kube-root-ca.crt"
    assert namespace["downwardAPI"]["items"][0]["path"] == "namespace"
    assert added["projected"]["defaultMode"] == 0o644


def test_existing_mount_at_the_token_path_is_kept() -> None:
    mount = {"name": "own", "mountPath": MOUNT_PATH}
    containers = [{"name": "main", "volumeMounts": [mount]}]
    new_pod = pod(containers=containers, volumes=[{"name": "own", "emptyDir": {}}])
    complete(new_pod, ACCOUNT)
    assert new_pod["spec"]["containers"] == [{"name": "main", "volumeMounts": [mount]}]
    assert [volume["name"] for volume in new_pod["spec"]["volumes"]] == ["own"]


def test_existing_token_volume_is_reused() -> None:
    new_pod = pod(volumes=[{"name": "kube-api-access-abcde", "projected": {"sources": []}}])
    complete(new_pod, ACCOUNT)
    assert len(new_pod["spec"]["volumes"]) == 1
    assert new_pod["spec"]["containers"][0]["volumeMounts"][0]["name"] == "kube-api-access-abcde"


@pytest.mark.parametrize(
    ("of_pod", "of_account", "mounts"),
    [
        (None, None, True),
        (None, False, False),
        (None, True, True),
        (False, True, False),
        (True, False, True),
    ],
)
def test_pod_automount_setting_overrides_the_service_account(
    of_pod: bool | None, of_account: bool | None, mounts: bool
) -> None:
    new_pod = pod() if of_pod is None else pod(automountServiceAccountToken=of_pod)
    automount = {} if of_account is None else {"automountServiceAccountToken": of_account}
    complete(new_pod, ACCOUNT | automount)
    assert ("volumes" in new_pod["spec"]) is mounts


def test_image_pull_secrets_are_inherited_unless_the_pod_has_its_own() -> None:
    account = ACCOUNT | {"imagePullSecrets": [{"name": "hub"}]}
    new_pod = pod()
    with_secrets = pod(imagePullSecrets=[{"name": "mine"}])
    complete(new_pod, account)
    complete(with_secrets, account)
    assert new_pod["spec"]["imagePullSecrets"] == [{"name": "hub"}]
    assert with_secrets["spec"]["imagePullSecrets"] == [{"name": "mine"}]


def test_pods_of_one_service_account_get_identical_volumes() -> None:
    first = pod()
    second = pod()
    complete(first, ACCOUNT)
    complete(second, ACCOUNT)
    assert first == second
