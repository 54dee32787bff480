"""A cached property is computed once, and never waits for another thread's."""

from threading import Barrier, Thread

from pybernetes.machinery.cached import cached_property


class Pair:
    """Each property depends on the opposite property of another instance."""

    def __init__(self, other: "Pair | None", meeting: Barrier) -> None:
        self._other = other
        self._meeting = meeting
        self.computed = 0

    @cached_property
    def left(self) -> int:
        """The one."""
        self.computed += 1
        return self._meet() + (self._other.right if self._other else 1)

    @cached_property
    def right(self) -> int:
        """The right value."""
        self.computed += 1
        return self._meet() + (self._other.left if self._other else 2)

    def _meet(self) -> int:
        if self._other:
            self._meeting.wait(5)
        return 0


def test_two_threads_that_need_one_anothers_properties_both_end() -> None:
    meeting = Barrier(2)
    simple = Pair(None, meeting)
    pair = Pair(simple, meeting)
    threads = [Thread(target=lambda name=name: getattr(pair, name)) for name in ("left", "right")]
    for thread in threads:
        thread.daemon = True
        thread.start()
    for thread in threads:
        thread.join(5)
    assert not any(thread.is_alive() for thread in threads)
    assert (pair.left, pair.right, pair.computed) == (2, 1, 2)


def test_the_class_says_what_it_is() -> None:
    assert Pair.left.__doc__ == "The one."
