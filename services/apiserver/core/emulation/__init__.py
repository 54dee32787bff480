"""Emulates the API of an older Kubernetes release, or one with other feature gates.

The rest of the server implements the latest release. The release table,
`pybernetes/machinery/releases.toml`, lists what each release and each gate added. This package
takes that away again.
"""
