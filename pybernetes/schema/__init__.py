"""The Kubernetes API schema from the protos: type tables and everything derived from them.

Pure. `scheme.load()` reads the descriptors once; `types` turns messages and their options into
tables, lazily; every other module turns the tables of a type into one operation on JSON trees:
normalise, validate, merge, describe. Nothing here knows a kind by name.

Start with `Type` and `Field` in `types`, which every other module reads. A type has a *form* if its
JSON is not an object of its fields, as for a quantity or a time. Server-side apply is in `shapes`,
`fieldsets`, `apply` and `managed`, best read in that order. The `wire` modules have the protobuf
encoding.
"""
