"""Service account tokens, created and used with kubectl."""

import base64
import json

import pytest

from tests.support.kubectl_session import Session


def claims(token: str) -> dict[str, object]:
    body = token.split(".")[1]
    payload: dict[str, object] = json.loads(base64.urlsafe_b64decode(body + "=" * (-len(body) % 4)))
    return payload


@pytest.fixture
def robot(session: Session) -> Session:
    session.run("kubectl create serviceaccount robot")
    return session


def test_create_token_sets_subject_audience_and_expiry(robot: Session) -> None:
    token_claims = claims(robot.run("kubectl create token robot --duration=1h --audience=vault"))
    assert token_claims["aud"] == ["vault"]
    assert token_claims["sub"] == f"system:serviceaccount:{robot.namespace}:robot"
    assert int(str(token_claims["exp"])) - int(str(token_claims["iat"])) == 3600
    robot.play("""
$ kubectl create token none
error: failed to create token: serviceaccounts "none" not found
[exit 1]
$ kubectl create token robot --duration=1m
error: failed to create token: TokenRequest.authentication.k8s.io "" is invalid: spec.expirationSeconds: Invalid value: 60: may not specify a duration less than 10 minutes
[exit 1]
$ kubectl create token robot --bound-object-kind=Pod --bound-object-name=none
error: failed to create token: pods "none" not found
[exit 1]
""")


def test_token_authenticates_until_its_service_account_is_deleted(robot: Session) -> None:
    name = f"system:serviceaccount:{robot.namespace}:robot"
    token = robot.run("kubectl create token robot")
    server = f"--server=https://127.0.0.1:{robot.server.port}"
    ca_flag = f"--certificate-authority={robot.server.certificates['kube-apiserver'].ca}"
    kubectl = f"KUBECONFIG=none kubectl {server} {ca_flag} --token={token}"
    robot.play(f"""
$ {kubectl} auth whoami
ATTRIBUTE  VALUE
Username   {name}
UID        …
Groups     [system:serviceaccounts system:serviceaccounts:{robot.namespace} system:authenticated]
Extra: …   [JTI=…]
$ {kubectl} get pods
Error from server (Forbidden): pods is forbidden: User "{name}" cannot list resource "pods" in API group "" in the namespace "default"
[exit 1]
$ kubectl delete serviceaccount robot
serviceaccount "robot" deleted
$ {kubectl} auth whoami
error: You must be logged in to the server (Unauthorized)
[exit 1]
$ {kubectl}x auth whoami
error: You must be logged in to the server (Unauthorized)
[exit 1]
""")
