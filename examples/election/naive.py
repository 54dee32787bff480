"""A leader election with a deliberate bug: a leader stays one until it is told otherwise."""

import os
import time
from contextlib import suppress

from lease import Lease

NODE = os.environ["NODE"]

lease = Lease(candidate=NODE)
is_leader = False
while True:
    with suppress(OSError):
        is_leader = lease.try_to_hold()
    print(NODE, "leads" if is_leader else "follows", flush=True)
    time.sleep(1)
