"""The PersistentVolume (PV) and PersistentVolumeClaim (PVC) controllers."""
