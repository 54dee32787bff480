"""Service account tokens, created and used with kubectl."""

import base64
import json

import pytest

from tests.support.kubectl_session import Session


def claims(token: str) -> dict[str, object]:
    body = token.split(".")[1]
    found: dict[str, object] = json.loads(base64.urlsafe_b64decode(body + "=" * (-len(body) % 4)))
    return found


@pytest.fixture
def robot(session: Session) -> Session:
    session.run("kubectl create serviceaccount robot")
    return session


def test_a_token_says_whose_it_is_and_how_long(robot: Session) -> None:
    found = claims(robot.run("kubectl create token robot --duration=1h --audience=vault"))
    assert found["aud"] == ["vault"]
    assert found["sub"] == f"system:serviceaccount:{robot.namespace}:robot"
    assert int(str(found["exp"])) - int(str(found["iat"])) == 3600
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


def test_who_brings_a_token_is_known_until_its_account_goes(robot: Session) -> None:
    name = f"system:serviceaccount:{robot.namespace}:robot"
    token = robot.run("kubectl create token robot")
    server = f"--server=https://127.0.0.1:{robot.server.port}"
    authority = f"--certificate-authority={robot.server.certificates['kube-apiserver'].ca}"
    kubectl = f"KUBECONFIG=none kubectl {server} {authority} --token={token}"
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
