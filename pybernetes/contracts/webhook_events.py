"""The Warning event that the API server keeps while a webhook's last call has failed.

It is about the webhook configuration or the CRD, and `related` has the kind and the namespace of
the object in the request.
"""

from typing import Final

REASON: Final = "FailedCallingWebhook"
NAMESPACE: Final = "default"
"""The namespace of all events about cluster-scoped objects."""
