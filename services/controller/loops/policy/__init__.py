"""The ResourceQuota, PodDisruptionBudget (PDB) and ClusterRole aggregation controllers."""
