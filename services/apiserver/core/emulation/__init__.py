"""Emulates the API of an older Kubernetes release, or one with other feature gates.

The rest of the server implements the latest release. The release table,
`pybernetes/machinery/releases.toml`, lists what each release and each gate added. This package
takes that away again. A feature is *missing* if the emulated release lacks it or has its gate off.

The table's entries name types, such as `core.v1.PodSpec`. A *part* is a value of such a type
anywhere in an object, so one entry covers pods and the templates of all workloads.
"""
