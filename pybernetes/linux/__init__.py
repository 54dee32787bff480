"""System calls: processes, files, memory and netlink.

What a cluster with fake pods needs also works on macOS. The differences are in this package.
"""

import sys

IS_LINUX = sys.platform == "linux"
