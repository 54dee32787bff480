"""Selects the files of a tree as a Dockerfile does: by name, by wildcard, and by ignore rules."""

from collections.abc import Iterator, Sequence
from pathlib import Path

from ..images.file_trees import FileTree, TreeNode, directory_tree
from .core.patterns import IgnoreRules, Pattern, clean_path, has_wildcard


def context_tree(context: Path, rules: IgnoreRules, hidden: Sequence[Path]) -> FileTree:
    """Return the files of a build context, without ignored ones and the `hidden` directories."""
    return without(directory_tree(context, hidden), rules)


def require(tree: FileTree, path: str) -> tuple[str, TreeNode]:
    """Return the resolved path of a file, and its node. Raises ValueError if it is missing."""
    resolved = tree.resolve(path)
    if node := tree.get(resolved):
        return resolved, node
    name = path.removeprefix("/")
    is_build_context = tree.owners is None  # only images keep the owners of their files
    if is_build_context:
        raise ValueError(f"{name} is not in the context, or .dockerignore excludes it")
    raise ValueError(f"{name} is not in the stage or image")


def glob(tree: FileTree, source: str) -> list[str]:
    """Return the paths that a source of COPY names. Raises ValueError."""
    if not has_wildcard(source):
        return [clean_path(source)]
    paths = [""]
    for component in clean_path(source).split("/")[1:]:
        pattern = Pattern(component)
        paths = [
            f"{directory}/{name}"
            for directory in map(tree.resolve, paths)
            for name in sorted(tree.children(directory))
            if pattern.matches(name)
        ]
    return paths


def without(tree: FileTree, rules: IgnoreRules, *, below: str = "") -> FileTree:
    """Return a view of the tree without the files that `rules` exclude.

    The rules match paths relative to the directory `below`. Files outside it are all kept.
    """

    def is_kept(path: str, node: TreeNode) -> bool:
        if not path.startswith(f"{below}/"):
            return True
        relative_path = path.removeprefix(f"{below}/")
        if not rules.excludes(relative_path):
            return True
        # An excluded directory stays if an exception (a `!pattern` rule) keeps one of its files.
        may_have_exception = node.is_directory and rules.may_include_below(relative_path)
        return may_have_exception and any(kept_children(path, node))

    def kept_children(path: str, directory: TreeNode) -> Iterator[tuple[str, TreeNode]]:
        for name, child in tree.list_directory(path, directory).items():
            if is_kept(f"{path}/{name}", child):
                yield name, child

    def list_directory(path: str, directory: TreeNode) -> dict[str, TreeNode]:
        return dict(kept_children(path, directory))

    return FileTree(tree.root, list_directory, owners=tree.owners)
