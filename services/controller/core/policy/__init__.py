"""The reconcilers of ResourceQuotas, PodDisruptionBudgets (PDBs) and aggregated ClusterRoles."""
