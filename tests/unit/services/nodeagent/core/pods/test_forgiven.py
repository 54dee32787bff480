from pybernetes.services.nodeagent.core.pods import forgiven
from pybernetes.services.nodeagent.core.pods.capabilities import as_in_containerd
from pybernetes.services.nodeagent.core.pods.security import Security


def test_only_an_image_volume_below_a_mount_is_reported():
    (message,) = forgiven.nested_image_volumes(["/data/db", "/database", "/var"], ["/data/"])
    assert message.endswith("Mount the volume at /data/db.")


def test_containerd_ignores_prefixed_and_unknown_capabilities():
    security = Security(add=("CAP_NET_ADMIN", "sys_time", "FLY"), drop=("all", "CAP_KILL"))
    assert as_in_containerd(security) == Security(add=("sys_time",), drop=("all",))
