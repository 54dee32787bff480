"""The image that a stage of a Dockerfile builds, and its conversion from and to a stored image.

An image's *document* is its JSON configuration. Source: OCI image specification, config.md.
"""

import json
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Self

from pybernetes.formats.go_json import fields, unmarshal
from pybernetes.primitives.dataclass import dataclass

from ..core import manifests
from ..images.store import EMPTY_LAYER, StoredImage
from .cache import CachedStep
from .core.instructions import Instruction
from .core.settings import Settings
from .layering import RootFs
from .platforms import ARCHITECTURE, VARIANT

EPOCH = "1970-01-01T00:00:00Z"


@dataclass(frozen=True, slots=True, kw_only=True)
class StageImage:
    """A base image, or a stage after some of its instructions."""

    settings: Settings
    """What instructions such as ENV, USER and CMD have set."""
    rootfs: RootFs = RootFs()
    history: tuple[Mapping[str, Any], ...] = ()
    """The items of the JSON document's `history`: one for each instruction so far."""

    @classmethod
    def scratch(cls, global_settings: Settings) -> Self:
        """Return the empty image of `FROM scratch`."""
        return cls(settings=global_settings.for_image({"config": {"WorkingDir": "/"}}))

    @classmethod
    def from_stored(cls, image: StoredImage, global_settings: Settings) -> Self:
        """Return a base image. Raises ValueError and ImageError if its document is malformed."""
        layers = tuple(name for name in image.layers if name != EMPTY_LAYER)
        diff_ids = manifests.diff_ids(image.document, len(layers))
        # Decode `history` as a list of objects, by the rules of Go's JSON decoder.
        history = unmarshal(fields(image.document).get("history"), [{str: object}])
        if not history:  # once an image has a history, each layer needs an item
            history = [{} for _layer in layers]
        return cls(
            settings=global_settings.for_image(image.document),
            rootfs=RootFs(layers=layers, diff_ids=diff_ids, size_bytes=image.size_bytes),
            history=tuple(history),
        )

    def after(
        self, instruction: Instruction, settings: Settings, new_layer: CachedStep | None
    ) -> Self:
        """Return the image after an instruction. Raises ImageError.

        `settings` are those after the instruction. `new_layer` is None if it added no layer.
        """
        history_item: dict[str, Any] = {"created_by": instruction.text}
        rootfs = self.rootfs
        if new_layer is None:
            history_item["empty_layer"] = True
        else:
            history_item["created"] = new_layer.created
            rootfs = rootfs.with_step(new_layer)
        return replace(
            self, settings=settings, rootfs=rootfs, history=(*self.history, history_item)
        )

    def to_stored(self) -> StoredImage:
        # Only new layers advance the time, so a fully cached build gives the same image ID.
        created = EPOCH
        history = []
        for item in self.history:
            created = item.get("created") or created
            history.append({**item, "created": created})
        document: dict[str, Any] = {"architecture": ARCHITECTURE, "os": "linux", "created": created}
        if VARIANT:
            document["variant"] = VARIANT
        if self.settings.author:
            document["author"] = self.settings.author
        document["config"] = self.settings.config
        document["rootfs"] = {"type": "layers", "diff_ids": list(self.rootfs.diff_ids)}
        document["history"] = history
        return StoredImage(
            id=manifests.digest_of(json.dumps(document).encode()),
            layers=self.rootfs.mountable_layers,
            size_bytes=self.rootfs.size_bytes,
            document=document,
        )
