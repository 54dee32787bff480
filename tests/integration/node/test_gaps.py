"""A cluster without subordinate IDs refuses what relies on them, until the user accepts the gap."""

import pytest

from pybernetes.machinery.errors import Forbidden
from tests.support.rootless_user import rootless_user

from .test_rootless_users import WAIT_S, app_image, output, pod, said, started

pytestmark = [pytest.mark.needs("root", "busybox", "kubectl"), pytest.mark.timeout(400)]

FIX = "Fix: sudo usermod --add-subuids"


def deployment(name, **spec):
    template = {
        "metadata": {"labels": {"app": name}},
        "spec": pod(name, "sleep 600", restartPolicy="Always", **spec)["spec"],
    }
    spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}


@pytest.mark.core
def test_what_needs_other_users_is_refused_with_the_fix_unless_the_gap_is_accepted(pyb_factory):
    grouped = deployment("grouped", securityContext={"fsGroup": 7})
    read_only = {"securityContext": {"readOnlyRootFilesystem": True}}
    with rootless_user() as user:
        user.set_subordinate_ids(0)
        with started(user, pyb_factory) as pyb:
            user.load(app_image())
            with pytest.raises(Forbidden, match=f"fsGroup .*{FIX}"):
                pyb.apply(grouped)
            assert output(pyb, pod("read-only", "id -u", container=read_only)) == ["101"]

            pyb.apply(deployment("writable"))  # only the node sees the image's USER
            with pytest.raises(AssertionError, match=f"is refused: user 101 .*{FIX}"):
                pyb.wait("deployment", "writable", "Available", timeout_s=WAIT_S)
            assert FIX in said(user, "why", "deployment/writable")

        assert "accepts the gaps user-ids" in user.up("--accept-gap=user-ids")
        user.run("down")
        with started(user, pyb_factory) as pyb:  # the setting is remembered
            pyb.apply(grouped)
            for name in ("grouped", "writable"):
                pyb.wait("deployment", name, "Available", timeout_s=WAIT_S)

        with started(user, pyb_factory, "--accept-gap=") as pyb:
            pyb.kubectl("rollout", "restart", "deployment/grouped")
            with pytest.raises(AssertionError, match="is refused"):
                pyb.wait("deployment", "grouped", "Never", timeout_s=WAIT_S)
            pyb.kubectl("delete", "deployments", "--all", "--cascade=foreground")
