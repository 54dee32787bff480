"""Pure logic of CustomResourceDefinitions (CRDs) and custom resources.

`definition` has a parsed CRD, and `kind` makes a resource of each of its versions. `schema` applies
a version's schema to objects. `schema_rules` and `structural` validate the schema itself; there,
`field` is a path within the CRD.

*Ratcheting* lets an update keep an invalid value that it does not change (see `correlation`).
"""
