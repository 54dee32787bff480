"""The reconcilers of PersistentVolumes (PVs) and PersistentVolumeClaims (PVCs)."""
