"""Gets images, and stores them as unpacked layers.

The names below are the modules of this package.

An image arrives in one of two ways, and `add` then puts it into the store:

- `pull` downloads it. The registry client is in `registry`, `registry_auth`, `registry_responses`
  and `docker_login`.
- `load` reads it from an archive, using `archives` and `archive_files`.

These modules keep images:

- `store` holds the names and configs of one cluster's images.
- `built` records locally built images, so that they can be loaded into any cluster.
- `layer_store` holds the layers, which clusters share. `location` chooses its directory,
  `layer_kinds` tells apart the ways of unpacking, and `seals` detects damaged layers.
- `migrations` brings the layer store of an earlier release up to date.
- `file_trees` reads the files of stored layers, without mounting them.

These modules turn a tar archive (see `tar_format`) into a layer:

- `layers` makes each layer once, using `unpack_client` and `implied_directories`.
- `unpack` is the confined program that extracts the files, using `layer_reader`, `extraction`,
  `symlinks` and `whiteouts`.

In the other direction, `pack` writes one layer as a tar archive, and `export` writes a whole image.
`save` exports an image from the store. `programs` runs `load` and `save` as child processes.
"""
