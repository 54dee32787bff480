"""CEL compile errors and evaluation errors."""


class CompileError(Exception):
    """An expression that is refused. Its text is what Kubernetes shows, source lines included."""


class PatternError(CompileError):
    """A regular expression, written out, that is none: Kubernetes words it differently."""


class EvaluationError(Exception):
    """An expression that has no value for these variables: `no such key: x`.

    Functions of libraries raise it. `&&`, `||`, `all` and `exists` absorb it where another operand
    decides. `cost` is what had been spent, once `Program.evaluate` has raised it.
    """

    cost: int = 0


class CostExceeded(Exception):
    """An evaluation that was ended because it cost more than its budget. Nothing absorbs it."""

    cost: int = 0
