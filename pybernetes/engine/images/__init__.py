"""Gets images, and stores them as unpacked layers.

Where images come from. Both ways end in `add`:

- `pull`: from a `registry` (with `registry_auth`, `registry_responses` and `docker_login`)
- `load`: from `archives` (with `archive_files`)

Where they are kept:

- `store`: the names and configs of one cluster's images
- `built`: those of the images that builds have named, which `load` can give to any cluster
- `layer_store`: the layers, which clusters share at a `location`, and whose `seals` reveal damage
- `file_trees` reads the files of stored layers, without mounting them

How a tar archive (`tar_format`) becomes a layer:

- `layers` makes each layer once, with `unpack_client` and `implied_directories`
- `unpack` is the confined program that does the work, with `layer_reader`, `extraction`,
  `symlinks` and `whiteouts`

The way back: `pack` turns a layer into a tar archive, and `export` an image, also for `save`.

`programs` runs `load` and `save` as child processes.
"""
