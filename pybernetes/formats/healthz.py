"""Formats the results of health checks for `/healthz`, `/livez` and `/readyz`. Pure.

Source: Kubernetes, staging/src/k8s.io/apiserver/pkg/server/healthz/healthz.go.
"""

from collections.abc import Mapping, Sequence

OK = 200
FAILED = 500


def format_checks(
    endpoint: str, checks: Mapping[str, str], excluded: Sequence[str], *, verbose: bool
) -> tuple[int, str]:
    """Return the HTTP status and body for all checks.

    `checks` maps each name to its failure reason, or to "" if the check passes.
    """
    is_healthy = all(not reason or name in excluded for name, reason in checks.items())
    if is_healthy and not verbose:
        return OK, "ok"
    lines = [_line(name, reason, is_excluded=name in excluded) for name, reason in checks.items()]
    if unknown := [name for name in dict.fromkeys(excluded) if name not in checks]:
        quoted = ", ".join(f'"{name}"' for name in unknown)
        lines.append(f"warn: some health checks cannot be excluded: no matches for {quoted}")
    lines.append(f"{endpoint} check {'passed' if is_healthy else 'failed'}")
    return OK if is_healthy else FAILED, "\n".join([*lines, ""])


def format_check(reason: str) -> tuple[int, str]:
    """Return the HTTP status and body for a single check."""
    return (FAILED, f"internal server error: {reason}\n") if reason else (OK, "ok")


def _line(name: str, reason: str, *, is_excluded: bool) -> str:
    if is_excluded:
        return f"[+]{name} excluded: ok"
    # The endpoint is public: the reason appears only in the log and at the check's own path.
    return f"[-]{name} failed: reason withheld" if reason else f"[+]{name} ok"
