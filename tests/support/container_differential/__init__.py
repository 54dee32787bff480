"""The differential test of a container's set-up: our process runtime beside containerd and runc.

A seed generates an image's settings and a pod (`pods.py`). The pod runs a program that reports all
that it can see (`report.c`, `images.py`): as the first process, as a probe, and by `exec`. It runs
on a cluster with `--runtime cri`, and on the process runtime in each mode (`sides.py`), also on
hosts with odd settings. The reports and log files must be equal (`compare.py`), apart from the
limits that the manual lists (`known.py`).
"""
