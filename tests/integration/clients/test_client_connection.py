"""One kubeconfig gives a gRPC and a REST client, with a certificate or with a token."""

import asyncio
import base64
import json
import os
import subprocess
from contextlib import aclosing
from pathlib import Path

import pytest
import yaml

from pybernetes.api.authentication_v1 import SelfSubjectReview
from pybernetes.api.core_v1 import ConfigMap
from pybernetes.client import KubeconfigError, connect, tokens
from pybernetes.client.connection import open_connection
from pybernetes.client.rest import path_of
from pybernetes.machinery import errors
from pybernetes.testing.ports import free_port
from tests.support.apiserver_process import BOB, BOB_TOKEN, ApiServerProcess

pytestmark = pytest.mark.quick

CONFIG_MAPS = path_of(ConfigMap.resource, "default")


@pytest.fixture(scope="module")
def admin(api: ApiServerProcess) -> Path:
    return Path(api.environment()["KUBECONFIG"])


def modified_kubeconfig(
    admin: Path, directory: Path, user: dict | None = None, **cluster: object
) -> Path:
    tree = yaml.safe_load(admin.read_text())
    tree["clusters"][0]["cluster"] |= cluster
    if user is not None:
        tree["users"][0]["user"] = user
    (path := directory / "kubeconfig").write_text(yaml.safe_dump(tree))
    return path


@pytest.mark.parametrize("pair", ["h2", "grpcio"])
async def test_a_token_authenticates_both_clients(admin, tmp_path, monkeypatch, pair) -> None:
    monkeypatch.setenv("PYBERNETES_TRANSPORT", pair)
    path = modified_kubeconfig(admin, tmp_path, {"token": BOB_TOKEN})
    async with connect(path) as client, open_connection(path) as connection:
        with pytest.raises(errors.Forbidden, match='User "bob"'):
            await client.list(ConfigMap)
        with pytest.raises(errors.Forbidden, match='User "bob"'):
            await anext(connection.client.watch(ConfigMap, resource_version=""))
        with pytest.raises(errors.Forbidden, match='User "bob"'):
            await connection.rest.get(CONFIG_MAPS)
        assert BOB_TOKEN not in repr(connection.access)


async def test_token_file_is_reloaded(admin, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(tokens, "REREAD_S", 0)
    (file := tmp_path / "token").write_text("expired\n")
    async with connect(modified_kubeconfig(admin, tmp_path, {"tokenFile": "token"})) as client:
        with pytest.raises(errors.Unauthorized):
            await client.list(ConfigMap)
        for text in (BOB_TOKEN, ""):
            file.write_text(text)
            with pytest.raises(errors.Forbidden, match='User "bob"'):
                await client.list(ConfigMap)


@pytest.mark.parametrize(
    ("user", "message"),
    [
        ({}, "Required value: client-certificate, token or tokenFile"),
        ({"exec": {"command": "login"}}, "user.exec: not supported"),
        ({"token": "t", "as": "eve"}, "user.as: not supported"),
        ({"token": "t", "tokenFile": "t"}, "user.token: may not be combined with tokenFile"),
        ({"token": "a\nb"}, "user.token: a token must be one line"),
        ({"tokenFile": "absent"}, "user.tokenFile: .*No such file"),
    ],
)
async def test_unusable_credentials_are_rejected(admin, tmp_path, user, message) -> None:
    with pytest.raises(KubeconfigError, match=message):
        async with connect(modified_kubeconfig(admin, tmp_path, user)):
            pass


@pytest.mark.parametrize("server", ["https://host:port", "https://[::1", "host:443"])
async def test_server_that_is_not_a_url_is_rejected(admin, tmp_path, server) -> None:
    with pytest.raises(KubeconfigError, match="server: not a URL"):
        async with connect(modified_kubeconfig(admin, tmp_path, server=server)):
            pass


async def test_server_url_with_a_path_is_rejected(admin, tmp_path) -> None:
    with pytest.raises(KubeconfigError, match="server: a path is not supported"):
        async with open_connection(
            modified_kubeconfig(admin, tmp_path, server="https://127.0.0.1/clusters/a")
        ):
            pass


async def test_files_in_kubeconfig_env_var_are_merged(admin, tmp_path, monkeypatch) -> None:
    tree = yaml.safe_load(admin.read_text())
    cluster = tree["clusters"][0]["cluster"]
    user = tree["users"][0]["name"]
    (other := tmp_path / "other").mkdir()
    ca = cluster.pop("certificate-authority-data", None)
    pem = base64.b64decode(ca) if ca else Path(cluster["certificate-authority"]).read_bytes()
    (other / "ca").write_bytes(pem)
    cluster["certificate-authority"] = "ca"
    first = {
        "current-context": tree["current-context"],
        "users": [{"name": user, "user": {"token": BOB_TOKEN}}],
    }
    (tmp_path / "first").write_text(yaml.safe_dump(first))
    (tmp_path / "empty").touch()
    (other / "second").write_text(yaml.safe_dump(tree | {"current-context": "unused"}))
    files = (str(tmp_path / each) for each in ("absent", "empty", "first", "other/second"))
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join(("", *files)))
    monkeypatch.setenv("HOME", str(tmp_path))
    async with connect() as client:
        with pytest.raises(errors.Forbidden, match='User "bob"'):
            await client.list(ConfigMap)


@pytest.mark.parametrize(
    ("user", "cluster"),
    [
        ({"as": "eve"}, {}),
        ({"as-uid": "1"}, {}),
        ({"as-groups": ["dev"]}, {}),
        ({"as-user-extra": {"scope": ["view"]}}, {}),
        ({"exec": {"command": "login"}}, {}),
        ({"auth-provider": {"name": "oidc"}}, {}),
        ({"username": "eve"}, {}),
        ({}, {"proxy-url": "http://127.0.0.1:1"}),
    ],
)
async def test_a_client_certificate_hides_no_unsupported_key(admin, tmp_path, user, cluster):
    certificate = yaml.safe_load(admin.read_text())["users"][0]["user"]
    path = modified_kubeconfig(admin, tmp_path, certificate | user, **cluster)
    (key,) = user | cluster
    with pytest.raises(KubeconfigError, match=rf"\.{key}: not supported"):
        async with connect(path):
            pass


async def test_two_users_of_one_name_are_rejected(admin, tmp_path) -> None:
    tree = yaml.safe_load(admin.read_text())
    tree["users"].append({"name": tree["users"][0]["name"], "user": {"token": BOB_TOKEN}})
    path = tmp_path / "kubeconfig"
    path.write_text(yaml.safe_dump(tree))
    with pytest.raises(KubeconfigError, match="users: Duplicate value"):
        async with connect(path):
            pass


@pytest.mark.needs("kubectl")
async def test_an_accepted_kubeconfig_gives_kubectls_identity(api, admin, tmp_path) -> None:
    admin_user = yaml.safe_load(admin.read_text())["users"][0]["user"]
    bob = api.certificates[BOB]
    bob_user = {"client-certificate": str(bob.cert), "client-key": str(bob.key)}
    (tmp_path / "token").write_text(f"{BOB_TOKEN}\n")
    users = (
        admin_user | {"token": BOB_TOKEN},
        admin_user | {"tokenFile": "token"},
        bob_user | {"token": "wrong", "as": "", "as-user-extra": {}, "exec": None},
        {"tokenFile": "token"},
    )
    reviews = SelfSubjectReview.resource
    review = {"apiVersion": reviews.api_version, "kind": reviews.kind}
    for user in users:
        path = modified_kubeconfig(admin, tmp_path, user, **{"tls-server-name": "localhost"})
        command = ["kubectl", f"--kubeconfig={path}", "auth", "whoami", "--output=json"]
        expected = json.loads(await asyncio.to_thread(subprocess.check_output, command))
        async with open_connection(path) as connection:
            over_grpc = await connection.client.create_raw(reviews, review)
            over_rest = await connection.rest.request("POST", path_of(reviews), body=review)
        assert over_grpc["status"] == over_rest.json()["status"] == expected["status"]


async def test_rest_client_supports_writes_streaming_and_warnings(admin) -> None:
    async with open_connection(admin) as connection, asyncio.timeout(60):
        rest = connection.rest
        large = {"a": "x" * 900_000}
        body = {"metadata": {"name": "large"}, "data": large, "typo": 1}
        response = await rest.request("POST", CONFIG_MAPS, body=body)
        assert response.warnings == ('unknown field "typo"',)
        with pytest.raises(errors.AlreadyExists):
            await rest.request("POST", CONFIG_MAPS, body=body)
        chunks = [each async for each in rest.stream(f"{CONFIG_MAPS}/large")]
        assert json.loads(b"".join(chunks))["data"] == large


async def test_unreachable_server_raises_unavailable(admin, tmp_path) -> None:
    path = modified_kubeconfig(admin, tmp_path, server=f"https://127.0.0.1:{free_port()}")
    async with open_connection(path) as connection:
        with pytest.raises(errors.Unavailable):
            await connection.rest.get(CONFIG_MAPS)


@pytest.mark.parametrize("name", ["..", "a/b"])
def test_path_traversal_in_a_name_is_rejected(name: str) -> None:
    with pytest.raises(errors.BadRequest):
        path_of(ConfigMap.resource, "default", name)


async def test_resources_are_found_by_any_of_their_names(admin) -> None:
    async with open_connection(admin) as connection:
        resolve = connection.resources.resolve
        for name in ("deploy", "Deployment", "deployments.apps", "deployment.v1.apps"):
            assert (await resolve(name)).plural == "deployments"
        assert (await resolve("events")).group == ""
        with pytest.raises(LookupError, match='resource type "wd"'):
            await resolve("wd")
        schema = {"openAPIV3Schema": {"type": "object"}}
        spec = {
            "group": "example.com",
            "scope": "Cluster",
            "names": {"plural": "widgets", "kind": "Widget", "shortNames": ["wd"]},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        }
        crds = await resolve("crd")
        client = connection.client
        await client.create_raw(crds, {"metadata": {"name": "widgets.example.com"}, "spec": spec})
        async with aclosing(client.watch_raw(crds, resource_version="")) as events:
            async for event in events:
                if event.object.get("status", {}).get("acceptedNames", {}).get("shortNames"):
                    break
        assert (await resolve("wd")).kind == "Widget"
