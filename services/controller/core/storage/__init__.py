"""The reconcilers of PersistentVolumes (PVs) and PersistentVolumeClaims (PVCs).

A *local* PV is a directory on a node, which the built-in provisioner has created (`provisioning`).
It may start as a *copy* of a data source (`sources`).
"""
