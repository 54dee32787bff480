"""The election of naive.py without its bug: a leader steps down before its Lease can expire."""

import os
import time
from contextlib import suppress

from lease import DURATION_S, Lease

NODE = os.environ["NODE"]
RENEW_DEADLINE_S = DURATION_S - 2
"""The margin is for a leader's work, and for clocks that run at different speeds."""

lease = Lease(candidate=NODE)
leads_until_s = 0.0
while True:
    asked_s = time.monotonic()  # before the request, because its response may be late
    with suppress(OSError):
        leads_until_s = asked_s + RENEW_DEADLINE_S if lease.try_to_hold() else 0.0
    is_leader = time.monotonic() < leads_until_s
    print(NODE, "leads" if is_leader else "follows", flush=True)
    time.sleep(1)
