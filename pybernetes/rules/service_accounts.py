"""The user names and groups of ServiceAccounts.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/authentication/serviceaccount/util.go.
"""

PREFIX = "system:serviceaccount:"
GROUP = "system:serviceaccounts"


def user_of(namespace: str, name: str) -> str:
    """Return the user name of a ServiceAccount."""
    return f"{PREFIX}{namespace}:{name}"


def account_of(user: str) -> tuple[str, str] | None:
    """Return the namespace and the name of a service account, None for other users."""
    if not user.startswith(PREFIX):
        return None
    namespace, colon, account = user.removeprefix(PREFIX).partition(":")
    return (namespace, account) if colon and namespace and account else None


def groups_of(namespace: str) -> tuple[str, str]:
    """Return the groups of every service account of a namespace."""
    return (GROUP, f"{GROUP}:{namespace}")
