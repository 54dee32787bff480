"""Nothing of the caller's shell or home reaches a built image."""

import json
import shutil
import tarfile

import pytest

from pybernetes.cluster.spec import ClusterSpec, save
from tests.support import odd_hosts
from tests.support.builds.projects import project_in
from tests.support.image_layers import Entry, layer
from tests.support.local_cluster import PYBERNETES, run

pytestmark = pytest.mark.needs("root", "busybox", "setfacl")

DOCKERFILE = r"""
FROM BASE AS first
WORKDIR /app/new
COPY tree copied/
ADD files.tar /unpacked/
COPY --chown=app <<END /notes/text
text
END
RUN mkdir made && touch made/file && busybox mkfifo fifo && rm -r /srv/old && echo >>/srv/b.txt
RUN --mount=type=cache,target=/kept/cache --mount=source=tree,target=/bound/tree,rw \
    --mount=type=secret,id=token --mount=type=tmpfs,target=/memory <<END
#!/bin/sh -e
touch /kept/beside-the-cache
for place in /kept/cache /bound/tree /memory /dev/shm; do
    mkdir $place/directory
    touch $place/file
    stat -c '%n %u:%g %a' $place $place/* >>/mounts
done
stat -c '%n %u:%g %a' / /bound /run/secrets /run/secrets/token /etc/hosts /dev /dev/pipes >>/mounts
END
FROM first
COPY --from=first /app /again
USER app
RUN (umask; ulimit -a; id; env; ls /proc/self/fd) >/tmp/process
RUN grep -E '^Sig(Blk|Ign)' /proc/self/status >/tmp/signals
"""


def write_context(project):
    project.write(DOCKERFILE)
    (project.context / "tree/sub").mkdir(parents=True)
    (project.context / "tree/sub/file").write_text("content")
    (project.context / "files.tar").write_bytes(layer(Entry("implied/file")))
    (project.context / "token").write_text("secret")


def build(project, shell=(), variables=()):
    """Build from an empty store, and return the archive's content."""
    secret = f"--secret=id=token,src={project.context}/token"
    command = (PYBERNETES, "build", secret, f"--output={project.archive}", project.context)
    run(*shell, *project.prefix, *variables, *command)
    return project.image | headers_of(project.archive)


def headers_of(archive):
    """Describe every member of every layer, even whiteouts and files that later layers hide."""
    headers = {}
    with tarfile.open(archive) as tar:
        (manifest,) = json.load(tar.extractfile("manifest.json"))
        for number, name in enumerate(manifest["Layers"]):
            with tarfile.open(fileobj=tar.extractfile(name)) as members:
                for member in members:
                    owner = f"{member.uid}:{member.gid}"
                    description = f"{owner} {member.mode:o} {member.type} {member.pax_headers}"
                    headers[f"layer {number}: {member.name}"] = description
    return headers


@pytest.mark.parametrize("mode", ["root", "rootless", "traced"])
def test_an_odd_host_builds_the_same_image_as_a_plain_one(mode):
    with project_in(mode) as project:
        write_context(project)
        expected = build(project)
        for host in odd_hosts.HOSTS:
            shutil.rmtree(project.user.home / ".local")  # the new store inherits from the home
            shell = odd_hosts.prepare(host, project.user.home)
            assert build(project, shell) == expected, host

        data_dir = project.user.home / "cluster"
        save(ClusterSpec(data_dir, runtime="fake"))
        run("chown", "--recursive", str(project.user.home.stat().st_uid), data_dir)
        shell = odd_hosts.prepare("strict", data_dir)
        own_store = (f"PYBERNETES_DATA_DIR={data_dir}", "PYBERNETES_IMAGE_STORE=private")
        assert build(project, shell, own_store) == expected
        assert (data_dir / "images/builds").is_dir()


def test_a_caller_that_ignores_sigchld_can_build():
    with project_in("rootless") as project:
        project.write("FROM BASE", "RUN touch /made")
        caller = (*project.prefix, "env", "--ignore-signal=CHLD")
        run(*caller, PYBERNETES, "build", f"--output={project.archive}", project.context)
        assert "/made" in project.image
