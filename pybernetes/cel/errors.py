"""CEL compile errors and evaluation errors."""


class CompileError(Exception):
    """An expression failed to compile. The message matches Kubernetes', with source lines."""


class PatternError(CompileError):
    """A regular expression literal is invalid; Kubernetes words this error differently."""


class EvaluationError(Exception):
    """An expression failed to evaluate, e.g. `no such key: x`.

    Library functions raise it. `&&`, `||`, `all` and `exists` absorb it if another operand
    determines the result. `Program.evaluate` sets `cost` to the cost spent so far.
    """

    cost: int = 0


class CostExceeded(Exception):
    """An evaluation exceeded its cost budget. No operator absorbs this error."""

    cost: int = 0
