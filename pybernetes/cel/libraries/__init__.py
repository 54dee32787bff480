"""The Kubernetes CEL libraries, one per module."""

from typing import Final

from .authorizers import AUTHORIZERS
from .formats import FORMATS
from .list_functions import LISTS
from .networks import CIDRS, IPS
from .patterns import PATTERNS
from .quantities import QUANTITIES
from .sets import SETS
from .strings import STRINGS
from .url_functions import URLS
from .versions import VERSIONS

KUBERNETES: Final = (
    URLS,
    PATTERNS,
    LISTS,
    AUTHORIZERS,
    QUANTITIES,
    STRINGS,
    SETS,
    IPS,
    CIDRS,
    FORMATS,
    VERSIONS,
)
"""The libraries available to every expression in Kubernetes 1.36."""
