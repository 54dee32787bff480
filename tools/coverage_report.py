"""Prints the branch coverage of each package, from the data that `make coverage` has collected."""

import os
import re
from collections import Counter

from coverage import Coverage

_PACKAGE = re.compile(r"^\w+(?:/\w+)?(?:/core|/loops)?(?=/)")


def main() -> None:
    """Print a line for each package; a `core` or `loops` is counted apart from its parent."""
    measured = Coverage()
    measured.load()
    taken = Counter[str]()
    branches = Counter[str]()
    for file in measured.get_data().measured_files():
        package = _PACKAGE.findall(os.path.relpath(file))[0]
        for exits, taken_exits in measured.branch_stats(file).values():
            branches[package] += exits
            taken[package] += taken_exits
    for package, count in sorted(branches.items()):
        print(f"{taken[package] / count:6.1%} of {count:5} branches  {package}")


if __name__ == "__main__":
    main()
