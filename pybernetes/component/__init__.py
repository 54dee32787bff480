"""What the processes of all services share: flags, lifecycle, TLS, gRPC, metrics, clock and IDs.

`run.py` starts and stops a service, and `config.py` reads its flags. `log_queue.py` keeps its log
from blocking it.

A test can move a cluster's time forward with `pyb.clock`. For that, a context variable gives each
in-process cluster its own clock (`clock.py`, `timers.py`). Objects' timestamps and delays follow
it; credentials, heartbeats and timeouts do not.

Each component reports its pending work (`rpc/progress.py`), so that the client's `settle` can wait
until the whole cluster is idle.
"""
