"""Pure logic of authentication and authorization: tokens, RBAC and reviews."""
