"""CEL (Common Expression Language) for validation rules and policies, as in Kubernetes 1.36.

Expressions are compiled to closures, and have Kubernetes' costs (ADR 22).
"""
