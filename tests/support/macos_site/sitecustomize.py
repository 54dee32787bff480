"""Continues the imitation of macOS in a child process; see ../without_linux.py."""

import importlib.util
import os

_file = os.path.join(os.path.dirname(os.path.dirname(__file__)), "without_linux.py")
_spec = importlib.util.spec_from_file_location("without_linux", _file)
if _spec and _spec.loader and importlib.util.find_spec("psutil"):  # or it is another environment
    _spec.loader.exec_module(_module := importlib.util.module_from_spec(_spec))
    _module.imitate()
