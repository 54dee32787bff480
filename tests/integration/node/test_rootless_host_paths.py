"""hostPath volumes that a rootless cluster with `--mount /` can or cannot create there."""

from pathlib import Path

import pytest

from pybernetes.api.core_v1 import Event
from pybernetes.pytest import Clusters, Pyb
from tests.support.rootless_user import rootless_user
from tests.support.waiting import until

from .test_rootless_users import app_image, output, pod, started

pytestmark = [pytest.mark.needs("root", "busybox"), pytest.mark.timeout(400)]

ROOTS_PATH = Path("/var/lib/pybernetes-test-collector/state")


def host_path(path: Path, kind: str = "") -> dict[str, dict[str, str]]:
    return {"hostPath": {"path": str(path), "type": kind}}


def warned_pods(pyb: Pyb) -> set[str]:
    events = pyb.list(Event)
    return {each.involved_object.name for each in events if each.reason == "HostPathReplaced"}


def test_a_path_that_only_root_can_create_is_the_nodes_own_and_outlasts_a_restart(
    pyb_factory: Clusters,
) -> None:
    with rootless_user() as user:
        with started(user, pyb_factory, "--mount=/") as pyb:
            user.load(app_image())
            output(pyb, pod("writer", "echo kept >/v/offsets", host_path(ROOTS_PATH)))
            (user.home / "closed").mkdir(mode=0o700)
            output(pyb, pod("hidden", "touch /v/x", host_path(user.home / "closed/data")))
            until(lambda: warned_pods(pyb), {"hidden"})
            output(pyb, pod("own", "echo mine >/v/note", host_path(user.home / "new/dir")))
        with started(user, pyb_factory) as pyb:
            reader = pod("reader", "cat /v/offsets", host_path(ROOTS_PATH, "Directory"))
            assert output(pyb, reader) == ["kept"]
        assert (user.home / "new/dir/note").read_text() == "mine\n"
    assert not ROOTS_PATH.parent.exists()
