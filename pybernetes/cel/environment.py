"""The CEL environment: compiles expressions into programs and evaluates them.

Example:
    environment = Environment({"self": types.INT})
    program = environment.compile("self > 2", types.BOOL)
    value, cost = program.evaluate({"self": 3}, budget=1000)
"""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Any, Final

from .checker import check
from .compiler import compile_tree
from .errors import CompileError, CostExceeded, EvaluationError
from .estimate import estimate
from .issues import Issues
from .loops import EXPRESSION_ERRORS
from .overloads import Library
from .parser import parse
from .scope import Functions, Scope
from .standard import STANDARD
from .tree import Node
from .types import CelType
from .values import deep_copy

EXCEEDED: Final = "operation cancelled: actual cost limit exceeded"
_TOO_DEEP: Final = "expression recursion limit exceeded: 250"


@lru_cache(maxsize=64)
def _functions(libraries: tuple[Library, ...]) -> Functions:
    return Functions((STANDARD, *libraries))


class Environment:
    """The variables, with their types, and the libraries that expressions can use."""

    def __init__(self, variables: Mapping[str, CelType], libraries: Iterable[Library] = ()) -> None:
        self.scope = Scope(_functions(tuple(libraries)), variables)

    def compile(self, expression: str, expected_type: CelType | None = None) -> Program:
        """Compile an expression. Raises CompileError with cel-go's wording.

        `expected_type` is the required result type, if any.
        """
        issues = Issues(expression)
        has_bind_macro = "cel.bind" in self.scope.functions.macros
        tree = parse(expression, issues, binds=has_bind_macro)
        try:
            if tree is None or issues.found:
                raise CompileError(str(issues))
            names = check(tree, self.scope, issues)
            if issues.found:
                raise CompileError(str(issues))
            if expected_type is not None and tree.type != expected_type:
                raise CompileError(f"must evaluate to {expected_type} but got {tree.type}")
            return Program(tree, self.scope, names)
        except RecursionError:
            raise CompileError(f"ERROR: <input>:-1:0: {_TOO_DEEP}") from None
        except EvaluationError as error:  # from constant folding
            raise CompileError(str(error)) from None


class Program:
    """A compiled expression, which can be evaluated repeatedly and concurrently."""

    def __init__(self, tree: Node, scope: Scope, names: frozenset[str]) -> None:
        self.tree = tree
        self.type = tree.type
        self._scope = scope
        self.names = names
        """The variables and constants that the expression references."""
        compiled = compile_tree(tree, scope)
        self._run = compiled.run
        self._constant_cost = compiled.cost
        """The part of the cost that every evaluation has, which is charged in advance."""
        self._variables = compiled.variables
        """The name of each variable, with its index in the frame (see `evaluate`)."""
        self._may_return_constants = compiled.shares_constants
        self._empty_frame = [None] * compiled.slot_count

    def evaluate(self, values: Mapping[str, Any], budget: int) -> tuple[Any, int]:
        """Return the value and its cost. Raises EvaluationError and CostExceeded."""
        frame: list[Any] = self._empty_frame.copy()
        frame[0] = budget - self._constant_cost
        try:
            for name, slot in self._variables:
                if name not in values:
                    raise EvaluationError(f"no such attribute(s): {name}")
                frame[slot] = values[name]
            value = self._run(frame)
        except CostExceeded as error:
            raise self._exceeded(error, budget) from None
        except RecursionError:
            raise EvaluationError(_TOO_DEEP) from None
        except EXPRESSION_ERRORS as error:
            evaluation_error = _evaluation_error(error)
            evaluation_error.cost = min(budget, budget - frame[0])
            raise evaluation_error from None
        remaining = frame[0]
        if remaining < 0:
            raise self._exceeded(CostExceeded(), budget)
        if self._may_return_constants:
            # Return a copy, so that the caller cannot modify the program's own constants.
            value = deep_copy(value, memo={})
        return value, budget - remaining

    def estimate(self, root: CelType | None = None) -> int:
        """Return the worst-case cost, from the size limits of the variables' types.

        `root` is the type of `self`, in which Kubernetes looks up all sizes.
        """
        return estimate(self.tree, self._scope.variables, root)

    @staticmethod
    def _exceeded(error: CostExceeded, budget: int) -> CostExceeded:
        error.args = (EXCEEDED,)
        error.cost = budget
        return error


def _evaluation_error(error: Exception) -> EvaluationError:
    """Convert an exception to the EvaluationError that users see, with cel-go's wording."""
    if isinstance(error, EvaluationError):
        return error
    if isinstance(error, TypeError | AttributeError):
        return EvaluationError("no such overload")
    return EvaluationError(f"internal error: {error}")
