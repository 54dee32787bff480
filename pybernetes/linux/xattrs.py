"""Extended attributes of files. Source: xattr(7)."""

import errno
import os
import sys

CAPABILITY = "security.capability"
"""The capabilities that a program gets when it starts."""
TRUSTED_OVERLAY = "trusted.overlay."
"""The prefix of the attributes that root's overlayfs reads."""
USER_OVERLAY = "user.overlay."
"""The prefix that a rootless overlayfs reads, as does our ptrace-based container runtime."""
OVERLAY_XATTRS = (TRUSTED_OVERLAY, USER_OVERLAY)
ACCESS_ACL = "system.posix_acl_access"
DEFAULT_ACL = "system.posix_acl_default"
"""The ACL that the new entries of a directory get, in place of the umask."""


def xattr_names(file: int | str | os.PathLike[str]) -> list[str]:
    """List a file's extended attributes, if its file system has any."""
    try:
        if sys.platform == "linux":
            return os.listxattr(file)
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
    return []
