"""Settings of the audit log, named as kube-apiserver's flags."""

from pathlib import Path

from pybernetes.component.config import option
from pybernetes.primitives.dataclass import dataclass

from .encryption import EncryptionOptions


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditOptions(EncryptionOptions):
    """Audit logging flags."""

    audit_policy_file: Path | None = option(
        None, "audit Policy file (audit.k8s.io/v1); if unset, nothing is audited"
    )
    audit_log_path: str = option("", "audit log file (JSON lines); - means stdout")
    audit_log_maxsize: int = option(
        100, "size in megabytes at which the audit log is rotated; 0 means never", minimum=0
    )
    audit_log_maxage: int = option(
        366, "days to keep rotated audit logs; 0 means no limit", minimum=0
    )
    audit_log_maxbackup: int = option(
        100, "number of rotated audit logs to keep; 0 means all", minimum=0
    )
    audit_log_compress: bool = option(False, "compress rotated audit logs with gzip")
    audit_webhook_config_file: Path | None = option(None, "kubeconfig file of the audit webhook")
    audit_webhook_batch_buffer_size: int = option(10_000, "maximum number of buffered audit events")
    audit_webhook_batch_max_size: int = option(400, "maximum number of audit events in a batch")
    audit_webhook_batch_max_wait: str = option(
        "30s", "maximum delay before a partial batch is sent"
    )
    audit_webhook_initial_backoff: str = option(
        "10s", "delay before the first retry of a failed batch"
    )
