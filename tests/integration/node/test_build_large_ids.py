"""A build keeps owners above 65,535, or says that it cannot."""

import pytest

from tests.support.builds.projects import project_in
from tests.support.image_layers import Entry, image, layer

pytestmark = pytest.mark.needs("root", "busybox")

COPY = "COPY --chown=100001:100002 Dockerfile /settings"
OWNED = layer(Entry("owned", owner=200001))


@pytest.mark.parametrize("mode", ["root", "traced"])
def test_a_build_that_has_all_ids_keeps_them(mode):
    with project_in(mode) as project:
        project.write("FROM scratch", COPY)
        assert "warning" not in project.build()
        assert project.image["/settings"].startswith("100001:100002 ")


def test_a_rootless_build_names_the_ids_that_it_loses_even_from_the_cache():
    with project_in("rootless") as project:
        (project.context / "files.tar").write_bytes(OWNED)
        project.write("FROM scratch", COPY, "ADD files.tar /")
        for output in (project.build("--no-cache"), project.build()):
            for lost in ("UID 100001", "GID 100002", "UID 200001"):
                assert f"warning: {lost} is above this user's IDs, so its files get 65536" in output


def test_a_rootless_build_warns_of_such_files_of_its_base_and_its_commands():
    with project_in("rootless") as project:
        project.write(f"FROM {project.registry.add('large:1', image(OWNED))}")
        assert "warning: the archive gives /owned the owner 65536:" in project.build()
        project.write("FROM BASE", "USER 100001", "RUN touch /tmp/made")
        assert "warning: the archive gives /tmp/made the owner 65536:" in project.build()
        project.write("FROM BASE", "COPY --chown=65535 Dockerfile /")
        assert "warning" not in project.build()


def test_a_wider_range_keeps_them_after_a_prune():
    with project_in("rootless") as project:
        project.write("FROM scratch", COPY)
        project.build()
        project.user.set_subordinate_ids(200_000)
        project.run("images", "prune")
        assert "warning" not in project.build()
        assert project.image["/settings"].startswith("100001:100002 ")
