"""RBAC escalation check: finds the requested permissions that a user does not hold.

Source: Kubernetes staging/src/k8s.io/component-helpers/auth/rbac/validation/policy_comparator.go,
pkg/registry/rbac/validation.
"""

from collections.abc import Iterable, Iterator, Sequence

import orjson

from .grants import ALL, Grant, PathGrant, ResourceGrant, path_covers


def uncovered(held: Iterable[Grant], requested: Iterable[Grant]) -> Iterator[Grant]:
    """Yield the wanted permissions that are not held, each as one verb on one resource or path."""
    held = list(held)
    for grant in requested:
        for part in _split(grant):
            if not any(_covers(held_grant, part) for held_grant in held):
                yield part


def refusal(name: str, groups: Sequence[str], missing: Iterable[Grant]) -> str:
    """Return Kubernetes' error message for an RBAC escalation attempt."""
    texts = "\n".join(sorted({_format_grant(grant) for grant in _merge_verbs(missing)}))
    return (
        f"user {_quoted(name)} (groups={_list_text(groups)}) is attempting to grant RBAC "
        f"permissions not currently held:\n{texts}"
    )


def _split(grant: Grant) -> Iterator[Grant]:
    """Split a grant into grants that each have one verb and one target."""
    if isinstance(grant, PathGrant):
        yield from (PathGrant((verb,), (path,)) for path in grant.paths for verb in grant.verbs)
        return
    # A grant without resourceNames applies to all objects, and its parts have no names either.
    name_lists: list[tuple[str, ...]] = [(name,) for name in grant.names] or [()]
    for group in grant.groups:
        for resource in grant.resources:
            for verb in grant.verbs:
                for names in name_lists:
                    yield ResourceGrant(
                        verbs=(verb,), groups=(group,), resources=(resource,), names=names
                    )


def _covers(held_grant: Grant, part: Grant) -> bool:
    """Return whether a held grant covers a single-verb, single-target grant."""
    if part.verbs[0] not in held_grant.verbs and ALL not in held_grant.verbs:
        return False
    if isinstance(part, PathGrant):
        return isinstance(held_grant, PathGrant) and any(
            path_covers(path, part.paths[0]) for path in held_grant.paths
        )
    if isinstance(held_grant, PathGrant):
        return False
    if held_grant.names and (not part.names or part.names[0] not in held_grant.names):
        return False
    if part.groups[0] not in held_grant.groups and ALL not in held_grant.groups:
        return False
    resource = part.resources[0]
    if resource in held_grant.resources or ALL in held_grant.resources:
        return True
    _, slash, subresource = resource.partition("/")
    return bool(slash) and f"*/{subresource}" in held_grant.resources


def _merge_verbs(parts: Iterable[Grant]) -> Iterator[Grant]:
    """Merge the verbs of grants on the same resource."""
    verbs_by_target: dict[tuple[Sequence[str], ...], list[str]] = {}
    for part in parts:
        if isinstance(part, PathGrant):
            yield part
        else:
            target = (part.groups, part.resources, part.names)
            verbs_by_target.setdefault(target, []).extend(part.verbs)
    for (groups, resources, names), merged_verbs in verbs_by_target.items():
        yield ResourceGrant(merged_verbs, groups, resources, names)


def _format_grant(grant: Grant) -> str:
    if isinstance(grant, PathGrant):
        return f"{{NonResourceURLs:{_list_text(grant.paths)}, Verbs:{_list_text(grant.verbs)}}}"
    names = f", ResourceNames:{_list_text(grant.names)}" if grant.names else ""
    return (
        f"{{APIGroups:{_list_text(grant.groups)}, Resources:{_list_text(grant.resources)}{names}, "
        f"Verbs:{_list_text(grant.verbs)}}}"
    )


def _list_text(texts: Sequence[str]) -> str:
    return f"[{' '.join(map(_quoted, texts))}]"


def _quoted(text: str) -> str:
    return orjson.dumps(text).decode()
