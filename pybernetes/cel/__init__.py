"""CEL (Common Expression Language) for validation rules and policies, as in Kubernetes 1.36."""
