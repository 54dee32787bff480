"""The token volume and imagePullSecrets that a pod gets from its ServiceAccount."""

from typing import Any

import pytest

from pybernetes.services.apiserver.core.auth.account_volumes import MOUNT_PATH, PREFIX, complete

ACCOUNT: dict[str, Any] = {"metadata": {"name": "robot", "uid": "1"}}


def pod(**spec: Any) -> dict[str, Any]:
    return {"metadata": {"name": "x"}, "spec": {"containers": [{"name": "main"}], **spec}}


def test_every_container_sees_the_token() -> None:
    made = pod(initContainers=[{"name": "first"}], volumes=[{"name": "own", "emptyDir": {}}])
    complete(made, ACCOUNT)
    spec = made["spec"]
    own, added = spec["volumes"]
    assert own == {"name": "own", "emptyDir": {}}
    assert added["name"].startswith(PREFIX)
    mount = {"name": added["name"], "readOnly": True, "mountPath": MOUNT_PATH}
    assert spec["containers"][0]["volumeMounts"] == [mount]
    assert spec["initContainers"][0]["volumeMounts"] == [mount]
    token, authority, namespace = added["projected"]["sources"]
    assert token == {"serviceAccountToken": {"expirationSeconds": 3607, "path": "token"}}
    assert authority["configMap"]["name"] == "kube-root-ca.crt"
    assert namespace["downwardAPI"]["items"][0]["path"] == "namespace"
    assert added["projected"]["defaultMode"] == 0o644


def test_what_is_mounted_there_already_stays() -> None:
    mount = {"name": "own", "mountPath": MOUNT_PATH}
    containers = [{"name": "main", "volumeMounts": [mount]}]
    made = pod(containers=containers, volumes=[{"name": "own", "emptyDir": {}}])
    complete(made, ACCOUNT)
    assert made["spec"]["containers"] == [{"name": "main", "volumeMounts": [mount]}]
    assert [volume["name"] for volume in made["spec"]["volumes"]] == ["own"]


def test_a_volume_that_came_along_is_used_again() -> None:
    made = pod(volumes=[{"name": "kube-api-access-abcde", "projected": {"sources": []}}])
    complete(made, ACCOUNT)
    assert len(made["spec"]["volumes"]) == 1
    assert made["spec"]["containers"][0]["volumeMounts"][0]["name"] == "kube-api-access-abcde"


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
def test_the_pod_decides_then_the_account(
    of_pod: bool | None, of_account: bool | None, mounts: bool
) -> None:
    made = pod() if of_pod is None else pod(automountServiceAccountToken=of_pod)
    wish = {} if of_account is None else {"automountServiceAccountToken": of_account}
    complete(made, ACCOUNT | wish)
    assert ("volumes" in made["spec"]) is mounts


def test_secrets_for_images_come_with_the_account_unless_the_pod_has_its_own() -> None:
    account = ACCOUNT | {"imagePullSecrets": [{"name": "hub"}]}
    made, own = pod(), pod(imagePullSecrets=[{"name": "mine"}])
    complete(made, account)
    complete(own, account)
    assert made["spec"]["imagePullSecrets"] == [{"name": "hub"}]
    assert own["spec"]["imagePullSecrets"] == [{"name": "mine"}]


def test_pods_of_an_account_stay_equal() -> None:
    first, second = pod(), pod()
    complete(first, ACCOUNT)
    complete(second, ACCOUNT)
    assert first == second
