"""CEL (Common Expression Language) for validation rules and policies, as in Kubernetes 1.36.

`environment.py` is the entry point. An expression passes through `lexer.py`, `parser.py` and
`checker.py`, and `compiler.py` turns it into nested closures. An evaluation has the same cost as in
Kubernetes, and `estimate.py` predicts the worst case (ADR 22). `standard.py` and `libraries/` have
the functions.

A compiled expression runs on a *frame* (`access.Frame`). Operators are functions with CEL's names
for them, such as `_==_`, `_[_]` and `@in`, in which `_` marks an operand. `overloads.py` shows how
a function is declared, with its cost and its estimate.
"""
