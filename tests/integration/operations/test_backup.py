"""`pybernetes backup`, `restore` and `recover` on one machine."""

import base64
import json
import os
import shutil
import signal
import stat
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from dataclasses import replace

import pytest

from pybernetes.cluster import backup_history, run_dir
from pybernetes.operations.backup import destinations
from pybernetes.testing.ports import free_port
from tests.support.local_cluster import PYBERNETES, LocalCluster, failing, run, running
from tests.support.small_disk import small_disk
from tests.support.waiting import until

pytestmark = [pytest.mark.invariant, pytest.mark.timeout(240), pytest.mark.needs("kubectl")]

ENCRYPTION = "PYBERNETES_APISERVER_ENCRYPTION_PROVIDER_CONFIG"
CONFIG = f"""
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers:
  - aesgcm: {{keys: [{{name: one, secret: {base64.b64encode(bytes(range(32))).decode()}}}]}}
"""


def pybernetes(cluster, command, *arguments, env=None):
    return run(PYBERNETES, command, f"--data-dir={cluster.data_dir}", *arguments, env=env)


def error_of(cluster, command, *arguments, env=None):
    return failing(command, f"--data-dir={cluster.data_dir}", *map(str, arguments), env=env)


def configmap_names(cluster):
    configmaps = cluster.kubectl_json("get", "configmaps")["items"]
    return {each["metadata"]["name"] for each in configmaps} - {"kube-root-ca.crt"}


def revision(cluster, name):
    return int(cluster.kubectl_json("get", "configmap", name)["metadata"]["resourceVersion"])


@contextmanager
def stopped_afterwards(cluster):
    try:
        yield cluster
    finally:
        cluster.down()


@pytest.mark.quick
def test_a_restore_in_another_directory_has_objects_keys_and_settings(tmp_path, monkeypatch):
    (config := tmp_path / "encryption.yaml").write_text(CONFIG)
    file = tmp_path / "b.tar.gz"
    damaged = tmp_path / "damaged.tar.gz"
    monkeypatch.setenv(ENCRYPTION, str(config))
    with running(LocalCluster(tmp_path / "c", runtime="fake")) as cluster:
        monkeypatch.delenv(ENCRYPTION)
        cluster.kubectl("create", "configmap", "kept")
        cluster.kubectl("create", "secret", "generic", "s", "--from-literal=k=v")
        assert "data of volumes is not in a backup" in pybernetes(cluster, "backup", file)
        assert stat.S_IMODE(file.stat().st_mode) == 0o600
        first = backup_history.read(cluster.spec)
        assert first.destination == str(file)
        assert f"replaces the backup of {first.time}" in pybernetes(cluster, "backup", file)
        cluster.kubectl("create", "configmap", "later")
        later_revision = revision(cluster, "later")
        assert "stop it with `pybernetes down --data-dir " in error_of(cluster, "restore", file)
        assert "has a quorum" in error_of(cluster, "recover", "--yes")
        kubeconfig = shutil.copy(cluster.kubeconfig, tmp_path / "kubeconfig")
    with monkeypatch.context() as patch:
        patch.setenv(ENCRYPTION, "")
        assert ENCRYPTION in error_of(cluster, "backup", tmp_path / "without-key")
    assert list((tmp_path / "without-key").iterdir()) == []
    config.unlink()

    elsewhere = replace(cluster, data_dir=tmp_path / "elsewhere")
    damaged.write_bytes(file.read_bytes()[:-9])
    assert "truncated" in error_of(elsewhere, "restore", damaged)
    assert not elsewhere.data_dir.exists()
    with stopped_afterwards(elsewhere):
        pybernetes(elsewhere, "restore", file, "--api-address=127.0.0.2")
        assert configmap_names(elsewhere) == {"kept"}
        assert revision(elsewhere, "kept") > later_revision
        assert elsewhere.spec.api_endpoint in elsewhere.kubectl("get", "endpointslices")
        server = f"--server=https://127.0.0.2:{cluster.api_port}"
        old_kubectl_get = ("kubectl", f"--kubeconfig={kubeconfig}", server, "get")
        assert json.loads(run(*old_kubectl_get, "secret", "s", "-ojson"))["data"] == {"k": "dg=="}
        watch = f"/api/v1/configmaps?watch=1&resourceVersion={later_revision}"
        assert json.loads(run(*old_kubectl_get, "--raw", watch))["object"]["code"] == 410


@pytest.mark.needs("root")
def test_a_restore_that_fills_the_disk_blocks_startup_until_repeated(tmp_path):
    with small_disk(tmp_path / "disk", 96) as disk:
        with running(LocalCluster(disk / "c", runtime="fake", stores=3)) as cluster:
            (large := tmp_path / "large").write_bytes(os.urandom(1_000_000))
            cluster.kubectl("create", "configmap", "kept", f"--from-file={large}")
        pybernetes(cluster, "backup", file := tmp_path / "b.tar.gz")
        with small_disk(tmp_path / "full", 1) as full:
            (full / "filler").write_bytes(bytes(500_000))
            refusal = error_of(cluster, "backup", full / "b.tar.gz")
            assert f"{full}/b.tar.gz: No space left on device" in refusal
        (filler := disk / "filler").write_bytes(bytes(shutil.disk_usage(disk).free - 1_500_000))
        assert "No space left on device" in error_of(cluster, "restore", file)
        for command in ("up", "supervise", "backup", "recover"):
            advice = f"run `pybernetes restore --data-dir {cluster.data_dir} {file}` again"
            assert advice in error_of(cluster, command)
        filler.unlink()
        with stopped_afterwards(cluster):
            pybernetes(cluster, "restore", file)
            assert configmap_names(cluster) == {"kept"}
        assert len(list(cluster.data_dir.glob("replaced.*/store-3/member.json"))) == 1


@pytest.mark.core
def test_recovery_preserves_pods_and_the_surviving_members_last_write(tmp_path):
    with running(LocalCluster(tmp_path / "c", stores=3)) as cluster:
        cluster.kubectl("run", "bare", "--image=shell:1", "--command", "--", "sleep", "900")
        cluster.kubectl("wait", "pod/bare", "--for=condition=Ready", "--timeout=60s")
        before = cluster.kubectl_json("get", "pod", "bare")["status"]["containerStatuses"]
        cluster.kill("store-1", signal.SIGSTOP)
        cluster.kubectl("create", "configmap", "last")
        cluster.kill("store-3", signal.SIGSTOP)
        for name in ("store-1", "store-3"):
            shutil.rmtree(cluster.data_dir / name)
        command = (PYBERNETES, "recover", f"--data-dir={cluster.data_dir}")
        declined = subprocess.run(
            command, input="no\n", capture_output=True, text=True, check=False
        )
        assert (declined.returncode, "ends at revision" in declined.stdout) == (1, True)
        assert not list(cluster.data_dir.glob("replaced.*"))
        run(*command, stdin="yes\n")
        assert configmap_names(cluster) == {"last"}
        assert cluster.kubectl("exec", "bare", "--", "echo", "alive") == "alive\n"
        assert cluster.kubectl_json("get", "pod", "bare")["status"]["containerStatuses"] == before


@contextmanager
def minio(directory):
    """Yield the AWS_* variables of a MinIO server whose bucket has Object Lock, and a client."""
    import boto3

    address = f"127.0.0.1:{free_port()}"
    secret = "s3cr3t-of-the-test"
    settings = {"ROOT_USER": "tester", "ROOT_PASSWORD": secret, "BROWSER": "off", "UPDATE": "off"}
    server = subprocess.Popen(
        ("minio", "server", "--quiet", f"--address={address}", f"--certs-dir={directory}", "data"),
        env={**os.environ, **{f"MINIO_{name}": value for name, value in settings.items()}},
        cwd=directory,
        stdout=subprocess.DEVNULL,
    )
    try:
        url = f"http://{address}"
        client = boto3.client(
            "s3", endpoint_url=url, aws_access_key_id="tester", aws_secret_access_key=secret
        )
        ready = ("curl", "-sf", "--noproxy", "*", f"{url}/minio/health/cluster")
        until(lambda: subprocess.run(ready, check=False).returncode == 0)
        client.create_bucket(Bucket="bucket", ObjectLockEnabledForBucket=True)
        rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
        client.put_object_lock_configuration(
            Bucket="bucket", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
        )
        yield (
            {
                "AWS_ENDPOINT_URL": url,
                "AWS_ACCESS_KEY_ID": "tester",
                "AWS_SECRET_ACCESS_KEY": secret,
                "AWS_EC2_METADATA_DISABLED": "true",
            },
            client,
        )
        client.close()
    finally:
        server.kill()
        server.wait()


@pytest.mark.needs("minio", "curl", "boto3")
def test_every_s3_upload_has_the_checksum_that_object_lock_needs(tmp_path, monkeypatch):
    """Unlike AWS, MinIO accepts an upload without a checksum; it refuses a wrong one."""
    with minio(tmp_path) as (variables, _):
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        bucket = destinations.destination("s3://bucket/a", tmp_path)
        has_md5 = []

        def record(request, **_):
            if request.method == "PUT":
                has_md5.append("Content-MD5" in request.headers)

        bucket._client.meta.events.register("before-send.s3", record)
        for name, content in {"empty": b"", "small": b"x", "large": os.urandom(9 << 20)}.items():
            assert bucket.head(name, 4) == b""
            with bucket.create(name) as file:
                file.write(content)
            with bucket.open(name) as file:
                file.seek(0)
                assert (file.read() == content, bucket.head(name, 4)) == (True, content[:4])
            bucket.delete(name)
        assert (has_md5, bucket.names("")) == ([True] * 4, [])


@pytest.mark.needs("minio", "curl", "boto3")
def test_scheduled_s3_backups_use_saved_credentials_and_can_be_restored(tmp_path, monkeypatch):
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    with ExitStack() as stack:
        variables, s3 = stack.enter_context(minio(tmp_path))
        cluster = stack.enter_context(running(LocalCluster(tmp_path / "c", runtime="fake")))
        cluster.kubectl("create", "configmap", "kept")
        env = {**os.environ, **variables}
        wrong = {**env, "AWS_SECRET_ACCESS_KEY": "wrong"}
        assert "SignatureDoesNotMatch" in error_of(
            cluster, "up", "--backup-to=s3://bucket", env=wrong
        )
        s3.put_object(Bucket="bucket", Key=(other := "a/pybernetes-20200101T000000Z.tar.gz"))
        schedule = ("--backup-to=s3://bucket/a", "--backup-interval=1s", "--backup-keep=1")
        pybernetes(cluster, "up", *schedule, env=env)  # the supervisor has no AWS_* credentials
        first = until(lambda: backup_history.read(cluster.spec).scheduled_time)
        until(lambda: backup_history.read(cluster.spec).scheduled_time != first)
        cluster.down()
        keys = [each["Key"] for each in s3.list_objects_v2(Bucket="bucket")["Contents"]]
        keys.remove(other)
        assert keys
        assert not any(first.replace("-", "").replace(":", "") in key for key in keys)
        secret = variables["AWS_SECRET_ACCESS_KEY"]
        for file in (*cluster.spec.logs.iterdir(), cluster.data_dir / "cluster.json"):
            assert secret not in file.read_text()
        pybernetes(cluster, "restore", f"s3://bucket/{keys[0]}", env=env)
        assert configmap_names(cluster) == {"kept"}


def test_a_failing_schedule_is_shown_and_a_restart_does_not_repeat_a_backup(tmp_path):
    destination = tmp_path / "backups"
    with running(LocalCluster(tmp_path / "c", runtime="fake")) as cluster:
        pybernetes(cluster, "up", f"--backup-to={destination}")
        until(lambda: backup_history.read(cluster.spec).scheduled_time)
        (first,) = destination.iterdir()
        run_dir.end([run_dir.supervisor_pid(cluster.spec.run)], 0)
        cluster.up()
        assert f"{first}\nBackups:      every 12h to {destination}" in pybernetes(cluster, "status")
        shutil.rmtree(destination)
        destination.touch()
        pybernetes(cluster, "up", "--backup-interval=1s")
        until(lambda: backup_history.read(cluster.spec).failing)
        assert "FAILED: [Errno 17] File exists" in pybernetes(cluster, "status")
        destination.unlink()
        until(lambda: not backup_history.read(cluster.spec).failing)
        assert (
            "File exists"
            in json.loads(pybernetes(cluster, "status", "--json"))["backup"]["failure"]
        )


def test_up_rejects_an_invalid_backup_schedule(tmp_path):
    cluster = LocalCluster(tmp_path / "c")
    for flags, message in (
        (["--backup-keep=3"], "need --backup-to"),
        ([f"--backup-to={tmp_path}/c/backups"], "outside the data directory"),
        (["--backup-to=gs://bucket"], "must be a path or s3://"),
    ):
        assert message in error_of(cluster, "up", *flags)
    without_boto3 = (
        "import sys; sys.modules['boto3'] = None;"
        "from pybernetes.cli.main import main; main(sys.argv[1:])"
    )
    up = ("up", f"--data-dir={cluster.data_dir}", "--backup-to=s3://bucket")
    result = subprocess.run(
        (sys.executable, "-c", without_boto3, *up), capture_output=True, text=True, check=True
    )
    assert "install boto3 into the virtualenv" in result.stderr
    assert not cluster.data_dir.exists()
