"""`pybernetes build`: its flags, its cache, and how its images reach each kind of cluster."""

import json
import os
import uuid

import pytest

from pybernetes.cluster.spec import ClusterSpec, save
from pybernetes.linux import landlock
from tests.support.builds import images
from tests.support.builds.contexts import base
from tests.support.builds.projects import project_in
from tests.support.image_layers import (
    ARCHITECTURE,
    Entry,
    archive,
    busybox,
    digest_of,
    image,
    layer,
)
from tests.support.local_cluster import PYBERNETES, LocalCluster, attempt, run
from tests.support.requirements import require_runtime
from tests.support.rootless_user import create

pytestmark = pytest.mark.needs("busybox")

MODES = ("root", "rootless", "traced")
APPLICATION = """
FROM BASE
RUN mkdir -m 2750 /data && chown app:ops /data && rm -r /srv/old && ln /srv/b.txt /srv/same
COPY --chown=app --chmod=640 message /data/
USER app
RUN ln -s message /data/link && touch /data/own
CMD stat -c '%n %u:%g %a %h' /data/message /data/own /srv/same; ls /srv; cat /data/link
"""
SHOWN = "/data/message 1000:1001 640 1\n/data/own 1000:50 644 1\n/srv/same 0:0 644 2\nb.txt\nsame\n"


@pytest.fixture
def project(request):
    with project_in(getattr(request, "param", "root")) as each:
        yield each


def output_of_pod(project, name):
    cluster = LocalCluster(project.user.home / "data")
    cluster.kubectl("run", name, "--image=shop:dev", "--restart=Never")
    cluster.kubectl(
        "wait", f"pod/{name}", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=90s"
    )
    return cluster.kubectl("logs", name)


@pytest.mark.quick
def test_any_user_builds_an_archive_without_a_cluster(tmp_path):
    (tmp_path / "files.tar").write_bytes(busybox())
    (tmp_path / "Dockerfile").write_text("FROM scratch\nADD files.tar /\nRUN echo made >/file\n")
    env = os.environ | {
        "PYBERNETES_DATA_DIR": f"{tmp_path}/none",
        "PYBERNETES_IMAGE_STORE": "private",
    }
    run(PYBERNETES, "build", f"--output=type=docker,dest={tmp_path}/out.tar", tmp_path, env=env)
    assert images.read(tmp_path / "out.tar")["/file"] == r"0:0 644 new b'made\n'"
    env |= {"LC_ALL": "C", "PYTHONUTF8": "0"}
    refused = attempt("env", PYBERNETES, "build", "-o", tmp_path / "out.tar", tmp_path, env=env)
    assert "needs a UTF-8 locale" in refused.stderr


@pytest.mark.core
@pytest.mark.needs("kubectl")
@pytest.mark.parametrize(
    ("project", "is_full"), [*((x, True) for x in MODES), ("rootless", False)], indirect=["project"]
)
def test_an_edit_reaches_a_pod_and_survives_a_restart_and_a_prune(project, is_full, request):
    mode = request.node.callspec.params["project"]
    if mode != "root":
        create(project.user.home / "data", project.user.networks)
    flags = ["--runtime=process", f"--owner={os.getpid()}"]
    if not is_full:
        flags += ["--images=auto", "--accept-gap=user-ids"]
    project.run("up", *flags)
    project.write(APPLICATION)
    (message := project.context / "message").write_text("one\n")
    first = project.run("build", "-t", "shop:dev", project.context)
    is_unconfined = mode == "traced" and not landlock.is_available()
    assert ("RUN is not isolated from" in first) == is_unconfined
    assert output_of_pod(project, "one").endswith(SHOWN + "one\n" if is_full else "same\none\n")

    before = message.stat()
    message.write_text("two\n")
    os.utime(message, ns=(before.st_atime_ns, before.st_mtime_ns))
    project.run("down")
    assert project.run("build", "-t", "shop:dev", project.context).count("cached") == 1
    project.run("images", "prune")
    project.run("up", *flags)
    assert output_of_pod(project, "two").endswith(SHOWN + "two\n" if is_full else "same\ntwo\n")


@pytest.mark.parametrize("runtime", [pytest.param("docker", marks=pytest.mark.docker), "cri"])
def test_docker_and_containerd_provide_the_base_and_get_the_image(runtime, project, request):
    require_runtime(runtime)
    socket = request.getfixturevalue("containerd") if runtime == "cri" else ""
    save(ClusterSpec(directory := project.user.home / "other", runtime=runtime, cri_socket=socket))
    names = [f"pybernetes-test/{uuid.uuid4().hex}:dev" for _ in range(3)]
    project.archive.write_bytes(archive(names[0], busybox()))
    project.run("load", f"--data-dir={directory}", project.archive)
    try:
        for number in (1, 2):
            project.write(f"FROM {names[number - 1]}", f"RUN echo {number} >>/log")
            project.run("build", f"--data-dir={directory}", "-t", names[number], project.context)
        project.write(f"FROM {names[2]}")
        project.build(f"--data-dir={directory}")
        assert project.image["/log"].endswith(r"b'1\n2\n'")
        if runtime == "docker":
            assert (
                run("docker", "run", "--rm", "--network=none", names[2], "cat", "/log") == "1\n2\n"
            )
    finally:
        if runtime == "docker":
            run("docker", "image", "rm", "--force", *names)


@pytest.mark.parametrize("project", MODES, indirect=True)
def test_images_shows_the_cache_and_prune_frees_it(project):
    fill = "busybox dd bs=1000000 if=/dev/urandom"
    project.write(
        "FROM BASE AS first",
        "USER app",
        f"RUN --mount=type=cache,uid=1000,target=/c {fill} count=3 of=/c/x",
        f"RUN {fill} count=9 of=/tmp/x",
        "FROM scratch",
        "COPY --from=first /etc/passwd /",
    )
    project.build()
    save(ClusterSpec(directory := project.user.home / "other", runtime="process"))
    os.chown(directory, *(owner := (project.user.home.stat().st_uid,) * 2))
    os.chown(directory / "cluster.json", *owner)

    def cache_mb():
        return float(project.run("images", f"--data-dir={directory}").split(", ")[-1].split()[0])

    assert 12 < cache_mb() < 20
    assert float(project.run("images", "prune").split()[1]) > 12
    assert (cache_mb(), os.listdir(project.store.path / "builds/mounts")) == (0, [])
    assert "cached" not in project.build()


@pytest.mark.parametrize("project", MODES, indirect=True)
def test_secrets_and_proxies_reach_the_command_but_no_stored_file(project):
    url = f"http://{project.registry.host}/v2/"
    project.write(
        "FROM BASE",
        "USER app",
        "RUN --mount=type=secret,id=a,uid=1000 --mount=type=secret,id=b,env=B,required \\",
        f'  echo "$(cat /run/secrets/a) $B $ftp_proxy" && busybox wget -qO- {url}',
    )

    def build(word):
        (file := project.user.home / "secret").write_text(f"{word}-file")
        env = os.environ | {"TOKEN": f"{word}-variable", "ftp_proxy": f"{word}-proxy"}
        return project.build(f"--secret=id=a,src={file}", "--secret=id=b,env=TOKEN", env=env)

    assert "  hidden-file hidden-variable hidden-proxy\n" in build("hidden")
    assert "cached" in build("other")
    files = [each for each in project.user.home.rglob("*") if each.is_file()]
    assert [
        each
        for each in files
        if b"hidden-" in each.read_bytes() and "busybox" not in str(each.resolve())
    ] == []
    assert not {"/run/secrets", "/etc/hosts", "/etc/resolv.conf"} & project.image.keys()
    assert "add --secret id=b,src=FILE" in project.failure("--no-cache")


def test_the_cache_keeps_an_image_until_a_flag_asks_for_another(project):
    project.write("FROM BASE", "ARG A=1", "RUN cat /proc/sys/kernel/random/uuid >/id; echo $A >/a")
    project.build()
    first = project.archive.read_bytes()
    requests = len(project.registry.requests)
    project.build()
    assert (project.archive.read_bytes(), len(project.registry.requests)) == (first, requests)
    id = project.image["/id"]
    assert "--build-arg B" in project.build(
        "--build-arg=A", "--build-arg=B=", env=os.environ | {"A": "2"}
    )
    assert project.image["/a"].endswith(r"b'2\n'")
    project.build("--no-cache")
    assert project.image["/id"] != id
    project.registry.add("base:1", image(busybox(), layer(Entry("newer"))))
    for flags, is_newer in (((), False), (("--pull",), True), ((), True)):
        project.build(*flags)
        assert ("/newer" in project.image) == is_newer


def test_a_base_is_pulled_with_the_login_and_the_mirror_of_a_node(project):
    project.write("FROM BASE")
    project.registry.logins = {"user:password"}
    assert "Dockerfile:1: FROM: " in project.failure()
    login = {"auths": {project.registry.host: {"username": "user", "password": "password"}}}
    (project.user.home / ".docker").mkdir()
    (project.user.home / ".docker/config.json").write_text(json.dumps(login))
    assert "Built" in project.build()
    project.registry.logins = set()
    project.registry.add("mirrored:1", base())
    project.write("FROM 127.0.0.1:1/mirrored:1")
    mirror = {"PYBERNETES_NODEAGENT_REGISTRY_MIRRORS": f"127.0.0.1:1={project.registry.host}"}
    assert "Built" in project.build(env=os.environ | mirror)


def test_a_download_must_match_its_checksum(project):
    project.registry.content["file"] = b"data"
    url = f"http://{project.registry.host}/v2/base/blobs/file"
    project.write("FROM scratch", f"ADD --checksum={digest_of(b'other')} {url} /")
    assert (
        f"Dockerfile:2: ADD: the download has the checksum {digest_of(b'data')}"
        in project.failure()
    )
    project.write("FROM scratch", f"ADD --checksum={digest_of(b'data')} {url} /")
    project.build()
    assert project.image["/file"] == "0:0 600 0 b'data'"


@pytest.mark.parametrize(
    ("lines", "flags", "message"),
    [
        (
            "RUN echo why >&2; exit 3",
            "",
            "  why\npybernetes: Dockerfile:2: RUN: the command exited with code 3",
        ),
        ('RUN ["missing"]', "", 'Dockerfile:2: RUN: failed to start container: exec: "missing"'),
        (
            "USER ghost\nRUN true",
            "",
            "Dockerfile:3: RUN: failed to start container: unable to find",
        ),
        (
            "COPY --chown=ghost . /",
            "",
            "Dockerfile:2: COPY: ghost is not in the image's /etc/passwd",
        ),
        ("COPY missing /", "", "Dockerfile:2: COPY: missing is not in the context"),
        ("COPY --from=0 a /", "", "Dockerfile:2: COPY: --from=0 must name an earlier stage"),
        ("RUN --mount=type=ssh true", "", "Dockerfile:2: RUN: --mount=type=ssh is not supported"),
        ("RUN --network=none true", "", "Dockerfile:2: RUN: --network=none is not supported"),
        ("RUN --device=gpu true", "", "Dockerfile:2: RUN: --device=gpu is not supported"),
        ("FROM --platform=linux/mips BASE", "", "Dockerfile:2: FROM: --platform=linux/mips is not"),
        ("COPY Dockerfile /.wh.etc", "", "Dockerfile:2: COPY: /.wh.etc: in an image, no name can"),
        (
            "COPY Dockerfile /\n" * 126,
            "",
            "Dockerfile:127: COPY: it has 128 layers, and at most 127",
        ),
        ("#" * (1 << 20), "", "Dockerfile is larger than 1 MiB"),
        ("RUN echo why; exit 3", "--quiet", "  why\npybernetes: Dockerfile:2: RUN: the command"),
        ("", "--platform=local,linux/mips", "--platform=linux/mips is not supported"),
        ("", f"--platform=linux/{ARCHITECTURE}/v9", "/v9 is not supported"),
        ("", "--label==1", "--label: expected NAME=VALUE, not '=1'"),
        ("", "--load", "--load cannot be combined with --output"),
        ("", "--iidfile=/dev/null", "--iidfile: /dev/null is not a regular file"),
        ("", "--target=test", "Dockerfile: there is no stage test"),
        ("", "--tag=Shop", "--tag Shop: invalid reference format"),
        ("", "--secret=id=a,env=UNSET", "--secret id=a: the variable UNSET is not set"),
        ("", "--output=/dev/null", "--output: /dev/null is not a regular file"),
        ("", "--output=type=local,dest=out", "--output: expected FILE or type=docker,dest=FILE"),
    ],
    ids=lambda text: text[:30],
)
def test_a_failure_names_its_line_and_cause(project, lines, flags, message):
    project.write("FROM BASE", lines)
    assert message in project.failure(*flags.split())
    assert not project.archive.exists()


def test_an_unsupported_flag_does_no_harm_in_a_stage_that_is_not_needed(project):
    project.write(
        "FROM BASE AS test",
        "RUN --network=none --security=insecure --device=gpu --mount=type=ssh true",
        "ADD --keep-git-dir=true https://example.invalid/tool.git /src",
        "FROM scratch",
        "ONBUILD RUN --network=none true",
        "ADD --keep-git-dir=true Dockerfile /",
    )
    project.build()
    assert "/Dockerfile" in project.image
    assert "Dockerfile:2: RUN: --device=gpu is not" in project.failure("--target=test")


def test_dockers_flags_that_cannot_change_the_image_are_accepted(project):
    project.write("FROM BASE", "LABEL a=1 b=2")

    def build(*flags):
        result = project.attempt("buildx", "build", "-qt", "shop", *flags, project.context)
        assert result.returncode == 0, result.stderr
        return result.stdout, result.stderr

    image_id, no_output = build(f"--iidfile={project.context}/id")
    assert (image_id, no_output) == ((project.context / "id").read_text() + "\n", "")
    harmless = (
        "--load --rm=false --force-rm=true --compress --progress=plain --network host"
        " --pull --pull=false"
        f" --provenance=false --sbom=false --platform linux/{ARCHITECTURE} --output type=docker"
    )
    assert build(*harmless.split()) == (image_id, "")
    warning = "warning: --cache-to has no effect: only the local build cache is written\n"
    assert build("--cache-to", "type=inline") == (image_id, warning)

    project.build("--label=b=$HOME = x", "--label=c")
    assert project.image["Labels"] == json.dumps({"a": "1", "b": "$HOME = x", "base": "1", "c": ""})


def test_a_cluster_that_cannot_take_the_image_is_refused_before_the_build(project):
    project.write("FROM BASE")
    directory = project.user.home / "other"

    def refusal(**settings):
        save(ClusterSpec(directory, **settings))
        return project.attempt("build", f"--data-dir={directory}", "-ta", project.context).stderr

    assert refusal(runtime="fake") == "pybernetes: nodes of runtime fake have no images\n"
    assert refusal(runtime="process", images="never").startswith("pybernetes: this cluster uses no")
    os.chown(directory, 1000, 1000)
    assert "is another user's cluster" in refusal(runtime="process")
    assert project.registry.requests == []
