"""A cluster keeps the variables that configure its services until the user changes them."""

import json
import os

import pytest

from tests.support.local_cluster import LocalCluster, attempt

PLUGINS = "PYBERNETES_APISERVER_DISABLE_ADMISSION_PLUGINS"


@pytest.fixture
def cluster(tmp_path, kubectl):
    cluster = LocalCluster(tmp_path / "c", runtime="fake")
    yield cluster
    cluster.down(purge=True)


def admits_unknown_account(cluster):
    overrides = '--overrides={"spec": {"serviceAccountName": "unknown"}}'
    command = ("kubectl", "run", "a", "--image=a", "--dry-run=server", overrides)
    return attempt(*command, env=cluster.environment).returncode == 0


@pytest.mark.quick
def test_a_variable_outlasts_down_and_an_empty_value_removes_it(cluster):
    cluster.up(env=os.environ | {PLUGINS: "ServiceAccount"})
    cluster.down()
    assert PLUGINS in cluster.up()
    assert admits_unknown_account(cluster)
    cluster.down()
    cluster.up(env=os.environ | {PLUGINS: ""})
    assert not admits_unknown_account(cluster)
    assert cluster.spec.environment == {}


def test_down_saves_the_variables_that_only_an_old_launch_record_has(cluster):
    cluster.up(env=os.environ | {PLUGINS: "ServiceAccount"})
    file = cluster.data_dir / "cluster.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | {"environment": {}}))
    cluster.down()
    assert cluster.spec.environment == {PLUGINS: "ServiceAccount"}


@pytest.mark.parametrize("name", ["PYBERNETES_APISERVER_TYPO", "PYBERNETES_STORE_DATA_DIR"])
def test_an_unusable_variable_fails_up_and_is_not_remembered(cluster, name):
    failed = attempt(*cluster.up_command, env=os.environ | {name: "x"})
    assert failed.returncode != 0
    assert name in failed.stderr
    cluster.up()
    assert cluster.spec.environment == {}
