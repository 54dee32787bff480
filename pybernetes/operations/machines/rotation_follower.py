"""Follows a key rotation on a control-plane machine, as a task of its machine agent.

The machine that runs `pybernetes rotate` publishes each phase of the rotation, with its keys, in a
Secret (see `cluster.pki.sealing`). This module watches that Secret, and installs the keys here.
"""

import asyncio
import random
from base64 import b64decode
from collections.abc import Callable
from typing import Final

from pybernetes.api.core_v1 import Secret
from pybernetes.client.informer import Informer
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.pki import rotation_state
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load
from pybernetes.logs import get_logger

from ..nodes.joining import NAMESPACE

NAME: Final = "pybernetes-rotation"
"""The Secret with the latest phase."""
SERIAL = "serial"
"""The Secret's data key for the phase's sequence number, which is not encrypted."""
SEALED = "sealed"
"""The Secret's data key for the encrypted phase and its keys."""
RETRY_S: Final = 2.0

log = get_logger("rotation")


async def follow(spec: ClusterSpec, client: ObjectsClient, installed: Callable[[], None]) -> None:
    """Run until cancelled; call `installed` whenever this machine may be in a new phase."""
    selector = f"metadata.name={NAME}"
    changed = asyncio.Event()
    secrets = Informer(
        client, Secret, namespace=NAMESPACE, field_selector=selector, rng=random.Random()
    )
    secrets.add_handler(lambda _old, _new: changed.set())
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(secrets.run(), name="rotation-secret")
        while True:
            await changed.wait()
            changed.clear()
            try:
                if (secret := secrets.get(NAMESPACE, NAME)) is not None:
                    await _install(spec, secret)
                installed()
            except (ClusterError, OSError) as error:  # such as a full disk
                log.error("cannot install the new keys", error=str(error))
                await asyncio.sleep(RETRY_S)
                changed.set()


async def _install(spec: ClusterSpec, secret: Secret) -> None:
    """Install the phase in the Secret, unless this machine already has it or a later one."""
    published_serial = b64decode(secret.data.get(SERIAL, ""))
    installed_serial = str(rotation_state.installed(spec)).encode()
    if published_serial == installed_serial:  # only a shortcut that avoids decryption
        return
    # Imported late, because they load the cryptography package.
    from pybernetes.cluster.pki import rotation_keys, sealing

    sealed = b64decode(secret.data.get(SEALED, ""))
    state = sealing.unseal(sealed, (spec.pki / "ca.key").read_text())
    if state is None:
        log.error("ignoring a Secret that was not sealed with this cluster's CA key", secret=NAME)
        return
    latest_spec = load(spec.data_dir) or spec
    state = await asyncio.to_thread(rotation_keys.install, latest_spec, state)
    log.info("keys installed", phase=state.phase, serial=state.serial)
