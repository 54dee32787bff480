"""The inputs of one image build from a Dockerfile, and the resources that its steps share."""

from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

from pybernetes.primitives.dataclass import dataclass

from ..client import Engine
from ..images.file_trees import FileTree
from ..images.store import UnpackingStore
from ..spec import Mode
from .cache import BuildCache
from .core.dockerfile import Dockerfile
from .core.patterns import IgnoreRules
from .progress import Progress
from .selection import context_tree


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """What to build."""

    dockerfile: Dockerfile
    context: Path
    ignored: IgnoreRules
    """The rules of .dockerignore."""
    hidden: tuple[Path, ...] = ()
    """Directories that are no part of the context, like a cluster's data directory."""
    target: str = ""
    """The name of a stage; empty for the last stage."""
    build_args: Mapping[str, str]
    labels: Mapping[str, str]
    secrets: Mapping[str, bytes]
    uses_cache: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class Workspace:
    """The resources of one running build."""

    request: Request
    cache: BuildCache
    store: UnpackingStore
    """The image store into which base images and new layers are unpacked."""
    layer_locks: ExitStack
    """Keeps every layer that the build uses from being removed, until the image is delivered."""
    engine: Engine
    mode: Mode
    """How the containers of RUN are isolated."""
    progress: Progress

    def read_context(self) -> FileTree:
        """Return a new view of the context, which the user may have edited during a slow step."""
        hidden = (self.store.layers.path, *self.request.hidden)
        return context_tree(self.request.context, self.request.ignored, hidden)
