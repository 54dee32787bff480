"""The controller work queue, exported for controllers that are written with this client."""

from pybernetes.component.workqueue import RETRY_INITIAL_S as RETRY_INITIAL_S
from pybernetes.component.workqueue import RETRY_MAX_S as RETRY_MAX_S
from pybernetes.component.workqueue import WorkQueue as WorkQueue
