"""Null, absent and unknown fields, and names in any case, are read as Go reads them."""

import json

import pytest

from pybernetes.engine.core import logins, manifests
from pybernetes.engine.core.configuration import Configuration, configuration
from pybernetes.engine.core.logins import Login
from pybernetes.engine.core.manifests import Blob, Manifest
from pybernetes.engine.core.references import parse
from pybernetes.services.nodeagent.core.images import pull_secrets

BLOB = Blob(manifests.digest_of(b"{}"), 2)
DESCRIPTOR = {"digest": BLOB.digest, "size": 2, "annotations": None, "unknown": 1}


@pytest.mark.parametrize("more", [{}, {"layers": None}, {"manifests": None}, {"manifests": []}])
def test_a_manifest_needs_only_a_config(more):
    document = {"Config": DESCRIPTOR, **more}
    assert manifests.choose(document, "x86_64") is None
    assert manifests.parse(document) == Manifest(BLOB, ())


def test_an_entry_without_a_platform_is_the_last_resort():
    anywhere = DESCRIPTOR | {"size": 1, "platform": None}
    ours = DESCRIPTOR | {"platform": {"OS": "Linux", "architecture": "amd64", "variant": None}}
    index = {"manifests": [None, anywhere, ours]}
    assert manifests.choose(index, "x86_64") == BLOB
    assert manifests.choose(index, "aarch64") == Blob(BLOB.digest, 1)


@pytest.mark.parametrize("tree", [None, {"config": None, "rootfs": {"diff_ids": None}}])
def test_an_image_config_may_be_empty(tree):
    assert (configuration(tree), manifests.diff_ids(tree, 0)) == (Configuration(env={}), ())


def test_the_fields_of_an_image_config_may_be_null_or_have_another_case():
    config = {"cmd": ["echo", None], "Cmd": None, "ENV": [None, "A=b"], "User": None}
    expected = Configuration(command=("echo", ""), env={"A": "b"})
    assert configuration({"Config": config}) == expected


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        (b"{}", ()),
        (b"null", ()),
        (b'{"Username": "<token>", "Secret": null}', ()),
        (b' {"username": null, "SECRET": "s", "x": 1}\ndone', (Login("", "s", is_of_node=True),)),
    ],
)
def test_a_credential_helper_may_omit_fields(output, expected):
    assert logins.helper_logins(output) == expected


def test_docker_configs_may_have_null_members_and_another_case():
    auths = {"a.io": {"Username": "u", "Password": "p", "auth": None}, "b.io": None}
    data = json.dumps({"Auths": auths, "credsStore": "x", "credHelpers": {"a.io": None}}).encode()
    assert pull_secrets.logins_of([{".dockerconfigjson": data}]) == {"a.io": (Login("u", "p"),)}
    assert logins.docker_config(data).helper_for(parse("a.io/app")) == ""
