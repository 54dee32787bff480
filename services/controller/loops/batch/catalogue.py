"""The controllers of this package, by name."""

from ..parts import ControllerFactories
from .cronjobs import cronjobs
from .expired_jobs import expired_jobs
from .jobs import jobs

LOOPS: ControllerFactories = {"job": jobs, "cronjob": cronjobs, "ttl-after-finished": expired_jobs}
