"""A cached property is computed once, and never blocks on another thread's computation."""

from threading import Barrier, Thread

from pybernetes.primitives.cached import cached_property


class Pair:
    """Each property depends on the opposite property of another instance."""

    def __init__(self, other: "Pair | None", barrier: Barrier) -> None:
        self._other = other
        self._barrier = barrier
        self.computed = 0

    @cached_property
    def left(self) -> int:
        """The left value."""
        self.computed += 1
        return self._wait_at_barrier() + (self._other.right if self._other else 1)

    @cached_property
    def right(self) -> int:
        """The right value."""
        self.computed += 1
        return self._wait_at_barrier() + (self._other.left if self._other else 2)

    def _wait_at_barrier(self) -> int:
        if self._other:
            self._barrier.wait(5)
        return 0


def test_interdependent_properties_do_not_deadlock_two_threads() -> None:
    barrier = Barrier(2)
    simple = Pair(None, barrier)
    pair = Pair(simple, barrier)
    threads = [Thread(target=lambda name=name: getattr(pair, name)) for name in ("left", "right")]
    for thread in threads:
        thread.daemon = True
        thread.start()
    for thread in threads:
        thread.join(5)
    assert not any(thread.is_alive() for thread in threads)
    assert (pair.left, pair.right, pair.computed) == (2, 1, 2)


def test_docstring_is_preserved() -> None:
    assert Pair.left.__doc__ == "The left value."
