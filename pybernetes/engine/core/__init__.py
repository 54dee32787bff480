"""What the engine knows about images without any I/O.

- `references`: image names, such as `nginx:1.27`
- `manifests`: indexes and manifests, which list an image's config and layers
- `configuration`: what a config means for a container
- `logins`: the credentials that apply to an image
- `mirrors`: the other hosts that serve a registry's images
"""
