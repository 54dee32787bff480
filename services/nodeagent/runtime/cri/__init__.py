"""The Container Runtime Interface (CRI) runtime, for containerd, CRI-O and others."""
