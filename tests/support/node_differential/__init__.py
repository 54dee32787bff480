"""The differential test of the node: our process runtime beside a kubelet with containerd.

A seed generates a pod and what happens to it (`histories.py`). Its containers run a small program
that does nothing until it is told to (`images.py`), so the outcome does not depend on timing. Each
step is performed on two one-node clusters (`sides.py`, `steps.py`). Both must then reach the same
status, events and logs, in the same order (`state.py`, `compare.py`). `known.py` has what
docs/differences.md allows.
"""
