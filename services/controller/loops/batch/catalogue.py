"""The controllers of this package, by name."""

from ..parts import Loops
from .cronjobs import cronjobs
from .expired_jobs import expired_jobs
from .jobs import jobs

LOOPS: Loops = {"job": jobs, "cronjob": cronjobs, "ttl-after-finished": expired_jobs}
