"""A process shares one bundle per CA file, and notifies its subscribers of changes."""

import asyncio

from pybernetes.cluster.pki.issuer import make_ca
from pybernetes.services.controller.loops.certificates.cluster_ca import ClusterCa
from pybernetes.transport.ca_bundles import ca_bundle


async def test_subscribers_are_notified_of_a_bundle_change_with_a_non_utf8_comment(tmp_path):
    make_ca(tmp_path)
    file = tmp_path / "ca.crt"
    pem = file.read_text()
    bundle = ca_bundle(file)
    ca = ClusterCa(file)
    assert ca_bundle(tmp_path / ".." / tmp_path.name / "ca.crt") is bundle
    notified = asyncio.Event()
    reloaded = asyncio.Event()
    unfollowed = asyncio.Event()
    async with asyncio.TaskGroup() as tasks, asyncio.timeout(30):
        before = asyncio.all_tasks()
        ca.follow(tasks, reloaded.set)
        (following,) = asyncio.all_tasks() - before
        unfollow = bundle.follow(notified.set)
        bundle.follow(unfollowed.set)()
        await asyncio.sleep(0)
        file.write_bytes(b"# Z\xfcrich\n" + pem.encode())
        await notified.wait()
        await reloaded.wait()
        unfollow()
        following.cancel()
    assert (ca.pem, unfollowed.is_set()) == (f"# Z\ufffdrich\n{pem}", False)


def test_a_damaged_or_missing_file_keeps_the_previous_cas(tmp_path):
    make_ca(tmp_path)
    file = tmp_path / "ca.crt"
    pem = file.read_bytes()
    bundle = ca_bundle(file)
    file.write_bytes(pem[: len(pem) // 2])
    assert bundle.newest() == pem
    file.unlink()
    assert bundle.newest() == pem
