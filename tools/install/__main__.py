"""Install this checkout into a virtualenv: `python3 tools/install DIRECTORY`.

Both GitHub actions run this. It needs only the standard library, and any `python3` can start it.
"""

import sys

if sys.version_info < (3, 14):
    sys.exit(f"Pybernetes needs Python 3.14 or newer, and {sys.executable} is older.")

from installers import main

if __name__ == "__main__":
    main()
