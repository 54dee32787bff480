"""Sets up audit logging from flags and the audit policy file."""

import asyncio
from contextlib import AsyncExitStack
from datetime import timedelta

from pybernetes.component.clock import Clock
from pybernetes.machinery import durations

from ...auth.kubeconfig import load_webhook
from ...core.audit import policy
from ...core.audit.policy import Policy
from ...settings.options import AuditOptions
from ...settings.settings_file import load, raise_if_invalid
from .auditor import Auditor, Backend
from .log_file import MEGABYTE, LogFile
from .log_writer import LogWriter
from .webhook import TIMEOUT_S, Webhook


def build_auditor(
    options: AuditOptions, clock: Clock, tasks: asyncio.TaskGroup, closing: AsyncExitStack
) -> Auditor | None:
    """Build the Auditor, or None if auditing is off. Raises ValueError for invalid settings."""
    file = options.audit_policy_file
    if file is None:
        return None
    tree = load(file, policy.GROUP, policy.KIND, policy.VERSIONS, policy.FIELDS)
    raise_if_invalid(str(file), list(policy.check(tree)))
    backends: list[Backend] = []
    if options.audit_log_path:
        log = LogWriter(_log_file(options, clock))
        closing.push_async_callback(log.close)
        tasks.create_task(log.run(), name="audit-log")
        backends.append(log)
    if options.audit_webhook_config_file is not None:
        remote, url = load_webhook(options.audit_webhook_config_file, TIMEOUT_S)
        sender = Webhook(
            remote,
            url,
            buffer_max=options.audit_webhook_batch_buffer_size,
            batch_max=options.audit_webhook_batch_max_size,
            wait_s=durations.parse(options.audit_webhook_batch_max_wait) / 1e9,
            backoff_s=durations.parse(options.audit_webhook_initial_backoff) / 1e9,
        )
        closing.push_async_callback(sender.close)
        tasks.create_task(sender.run(), name="audit")
        backends.append(sender)
    return Auditor(Policy(tree), backends, clock) if backends else None


def _log_file(options: AuditOptions, clock: Clock) -> LogFile:
    for name in ("maxage", "maxbackup", "maxsize"):
        value = getattr(options, f"audit_log_{name}")
        if value < 0:
            raise ValueError(f"--audit-log-{name} {value} can't be a negative number")
    return LogFile(
        options.audit_log_path,
        clock,
        bytes_max=options.audit_log_maxsize * MEGABYTE,
        age_max=timedelta(days=options.audit_log_maxage),
        backups_max=options.audit_log_maxbackup,
        compresses=options.audit_log_compress,
    )
