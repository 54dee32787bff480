"""Authentication and authorization: certificates, tokens, RBAC, impersonation, reviews."""
