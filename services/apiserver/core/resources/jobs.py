"""Defaulting, validation and `kubectl get` columns of batch/v1 Job and CronJob.

Source: Kubernetes pkg/registry/batch, pkg/apis/batch.
"""

import re
from collections.abc import Iterator
from datetime import datetime

from pybernetes.formats import cron
from pybernetes.machinery import conditions, names, timestamps
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..columns import Column
from ..resource import Context, Strategy, selectable
from ..rules import checks
from ..rules.checks import Causes
from . import workloads
from .job_specs import INDEXED, validate_job_spec
from .job_status import validate_job_status
from .podspec import default_template

UID_LABEL = "batch.kubernetes.io/controller-uid"
NAME_LABEL = "batch.kubernetes.io/job-name"
_LEGACY_UID_LABEL = "controller-uid"
_LEGACY_NAME_LABEL = "job-name"
_CONCURRENCY_POLICIES = ("Allow", "Forbid", "Replace")
_TIME_ZONE_PART = re.compile(r"(?!-)[A-Za-z._0-9+-]{1,14}")
"""One part of a time zone's name, such as `Europe` or `Berlin`. It cannot start with "-"."""
_IMMUTABLE_FIELDS = (
    "completionMode",
    "podFailurePolicy",
    "backoffLimitPerIndex",
    "managedBy",
    "successPolicy",
)
_DEFAULT_BACKOFF_LIMIT = 6
_UNLIMITED_BACKOFFS = 2**31 - 1
_CRON_NAME_LENGTH_MAX = 52  # the jobs' names add 11 characters


def _status_cell(job: Json) -> str:
    job_conditions = trees.list_at(job, "status.conditions")
    for type_ in ("Complete", "Failed"):
        if conditions.is_true(job_conditions, type_):
            return type_
    if trees.text_at(job, "metadata.deletionTimestamp"):
        return "Terminating"
    for type_ in ("Suspended", "FailureTarget", "SuccessCriteriaMet"):
        if conditions.is_true(job_conditions, type_):
            return type_
    return "Running"


def _completions_cell(job: Json) -> str:
    succeeded = trees.int_at(job, "status.succeeded")
    desired = trees.at(job, "spec.completions")
    if desired is not None:
        return f"{succeeded}/{desired}"
    parallelism = trees.int_at(job, "spec.parallelism")
    return f"{succeeded}/1 of {parallelism}" if parallelism > 1 else f"{succeeded}/1"


def _duration_cell(job: Json, now: datetime) -> str:
    start_time = trees.text_at(job, "status.startTime")
    completion_time = trees.text_at(job, "status.completionTime")
    if not start_time:
        return ""
    end = timestamps.parse(completion_time) if completion_time else now
    return cols.human_duration((end - timestamps.parse(start_time)).total_seconds())


class Jobs(Strategy):
    """batch/v1 Job."""

    skips_schema_validation = True
    has_status = True
    has_generation = True
    field_paths = selectable("status.successful")
    columns = (
        cols.NAME,
        cols.computed("Status", _status_cell, "Status of the Job."),
        cols.computed(
            "Completions", _completions_cell, "Succeeded pods out of desired completions."
        ),
        Column(
            "Duration", _duration_cell, description="How long the Job ran, or has been running."
        ),
        cols.AGE,
        *cols.of_template("spec.template.spec"),
        cols.of_selector("spec.selector"),
    )

    def default(self, obj: Json) -> None:
        """Default the counts, limits and policies that depend on each other."""
        default_template(obj)
        spec = trees.ensure(obj, "spec")
        if "completions" not in spec and "parallelism" not in spec:
            spec["completions"] = spec["parallelism"] = 1
        spec.setdefault("parallelism", 1)
        has_limit_per_index = "backoffLimitPerIndex" in spec
        spec.setdefault(
            "backoffLimit", _UNLIMITED_BACKOFFS if has_limit_per_index else _DEFAULT_BACKOFF_LIMIT
        )
        spec.setdefault("completionMode", "NonIndexed")
        spec.setdefault("suspend", False)
        spec.setdefault("manualSelector", False)
        replacement = "Failed" if "podFailurePolicy" in spec else "TerminatingOrFailed"
        spec.setdefault("podReplacementPolicy", replacement)
        workloads.default_labels(obj)

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Generate a unique selector and pod labels, unless manualSelector is set."""
        super().prepare_for_create(obj, ctx)
        spec = trees.ensure(obj, "spec")
        if spec.get("manualSelector"):
            return
        pod_metadata = trees.ensure(trees.ensure(spec, "template"), "metadata")
        pod_labels = trees.ensure(pod_metadata, "labels")
        for key, value in _generated_labels(obj).items():
            pod_labels.setdefault(key, value)
        workloads.default_labels(obj)
        match_labels = trees.ensure(trees.ensure(spec, "selector"), "matchLabels")
        match_labels.setdefault(UID_LABEL, trees.text_at(obj, "metadata.uid"))

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        super().prepare_for_update(new, old, ctx)
        workloads.default_labels_unless_deleted(new)

    def validate(self, obj: Json) -> Causes:
        """Validate the spec, the selector and the generated labels."""
        spec = trees.dict_at(obj, "spec")
        selector = spec.get("selector")
        pod_labels = workloads.template_labels(obj)
        if selector is not None and not spec.get("manualSelector"):
            yield from _validate_generated_labels(obj, selector, pod_labels)
        yield from validate_job_spec(spec, "spec")
        if selector is None:
            yield checks.required("spec.selector")
        yield from checks.label_selector("spec.selector", selector)
        if workloads.selector_matches(selector, pod_labels) is False:  # None: it is invalid
            yield workloads.selector_mismatch(obj)
        completions = spec.get("completions") or 0
        if spec.get("completionMode") == INDEXED and completions > 0:
            last_hostname = f"{trees.name_of(obj)}-{completions - 1}"
            hostname_problems = names.dns1123_label_errors(last_hostname)
            if hostname_problems:
                detail = f"will not able to create pod with invalid DNS label: {last_hostname}"
                yield checks.invalid("metadata.name", trees.name_of(obj), detail)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Forbid changing the selector, template and policies; parallelism may change."""
        if subresource:  # a Job's only subresource is its status
            yield from validate_job_status(new, old)
            return
        new_spec = trees.dict_at(new, "spec")
        old_spec = trees.dict_at(old, "spec")
        completions = new_spec.get("completions")
        changes_completions = completions not in (None, old_spec.get("completions"))
        if new_spec.get("completionMode") != INDEXED:
            yield from checks.immutable(
                "spec.completions", completions, old_spec.get("completions")
            )
        elif changes_completions and completions != new_spec.get("parallelism"):
            detail = "can only be modified in tandem with spec.parallelism"
            yield checks.invalid("spec.completions", completions, detail)
        yield from checks.immutable(
            "spec.selector", new_spec.get("selector"), old_spec.get("selector")
        )
        yield from _validate_template_update(new_spec, old)
        for key in _IMMUTABLE_FIELDS:
            yield from checks.immutable(f"spec.{key}", new_spec.get(key), old_spec.get(key))

    def selectable_fields(self, obj: Json) -> dict[str, str]:
        """Add the `status.successful` field selector."""
        succeeded = str(trees.int_at(obj, "status.succeeded"))
        return {**super().selectable_fields(obj), "status.successful": succeeded}


def _generated_labels(job: Json) -> dict[str, str]:
    uid = trees.text_at(job, "metadata.uid")
    name = trees.name_of(job)
    return {_LEGACY_UID_LABEL: uid, _LEGACY_NAME_LABEL: name, UID_LABEL: uid, NAME_LABEL: name}


def _validate_generated_labels(job: Json, selector: Json, pod_labels: Json) -> Causes:
    generated = _generated_labels(job)
    for key, value in generated.items():
        field = f"spec.template.metadata.labels[{key}]"
        detail = f"must be '{value}'"
        if key not in pod_labels:
            yield checks.required(field, detail)
        elif pod_labels[key] != value:
            yield checks.invalid(field, pod_labels, detail)
    if workloads.selector_matches(selector, generated) is False:
        yield checks.invalid("spec.selector", selector, "`selector` not auto-generated")


def _validate_template_update(new_spec: Json, old_job: Json) -> Causes:
    """Allow changes to scheduling directives and resources only while the Job is suspended."""
    template = trees.dict_at(new_spec, "template")
    old_template = trees.dict_at(old_job, "spec.template")
    has_suspended_condition = conditions.is_true(
        trees.list_at(old_job, "status.conditions"), "Suspended"
    )
    is_mutable = (
        bool(trees.at(old_job, "spec.suspend"))
        and (has_suspended_condition or not trees.text_at(old_job, "status.startTime"))
        and not trees.int_at(old_job, "status.active")
    )
    if not is_mutable:
        yield from checks.immutable("spec.template", template, old_template)
    elif _immutable_while_suspended(template) != _immutable_while_suspended(old_template):
        field = "spec.template.spec"
        yield checks.invalid(field, trees.dict_at(template, "spec"), checks.IMMUTABLE)


def without_scheduling(template: Json) -> Json:
    """Return a pod template without its scheduling directives."""
    spec = trees.dict_at(template, "spec")
    keys = ("nodeSelector", "tolerations", "schedulingGates")
    affinity = trees.without(trees.dict_at(spec, "affinity"), "nodeAffinity")
    return {
        "metadata": trees.without(trees.dict_at(template, "metadata"), "labels", "annotations"),
        "spec": {**trees.without(spec, *keys), "affinity": affinity},
    }


def _immutable_while_suspended(template: Json) -> Json:
    """Return the part of a pod template that is immutable even while a Job is suspended."""
    immutable: Json = without_scheduling(template)["spec"]
    for list_name in ("containers", "initContainers"):
        immutable[list_name] = [
            trees.without(container, "resources")
            for container in trees.list_at(immutable, list_name)
        ]
    return immutable


def _suspend_cell(cron_job: Json) -> str:
    suspend = trees.at(cron_job, "spec.suspend")
    return cols.UNSET if suspend is None else str(bool(suspend))


class CronJobs(Strategy):
    """batch/v1 CronJob."""

    skips_schema_validation = True
    has_status = True
    has_generation = True
    columns = (
        cols.NAME,
        cols.at("Schedule", "spec.schedule"),
        cols.at("Timezone", "spec.timeZone", cols.NONE),
        cols.computed(
            "Suspend", _suspend_cell, "Whether the CronJob is suspended.", type="boolean"
        ),
        cols.item_count("Active", "status.active", "Number of running Jobs."),
        cols.time_since("Last Schedule", "status.lastScheduleTime", cols.NONE),
        cols.AGE,
        *cols.of_template("spec.jobTemplate.spec.template.spec"),
        cols.of_selector("spec.jobTemplate.spec.selector"),
    )

    def default(self, obj: Json) -> None:
        """Default the pod template."""
        default_template(obj, "spec.jobTemplate.spec.template.spec")

    def validate(self, obj: Json) -> Causes:
        """Validate the schedule, time zone, policies and Job template."""
        schedule = trees.text_at(obj, "spec.schedule")
        policy = trees.text_at(obj, "spec.concurrencyPolicy")
        if not schedule:
            yield checks.required("spec.schedule")
        else:
            for problem in schedule_problems(schedule):
                yield checks.invalid("spec.schedule", schedule, problem)
        yield from workloads.require_non_negative(obj, "startingDeadlineSeconds")
        yield from _validate_time_zone(trees.at(obj, "spec.timeZone"), "spec.timeZone")
        yield from checks.required_one_of("spec.concurrencyPolicy", policy, _CONCURRENCY_POLICIES)
        job_spec = trees.dict_at(obj, "spec.jobTemplate.spec")
        job_spec_field = "spec.jobTemplate.spec"
        yield from validate_job_spec(job_spec, job_spec_field)
        if (selector := job_spec.get("selector")) is not None:
            yield checks.invalid(
                f"{job_spec_field}.selector", selector, "`selector` will be auto-generated"
            )
        if job_spec.get("manualSelector"):
            yield checks.not_supported(f"{job_spec_field}.manualSelector", True, ("nil", "false"))
        yield from workloads.require_non_negative(
            obj, "successfulJobsHistoryLimit", "failedJobsHistoryLimit"
        )

    def validate_create(self, obj: Json) -> Causes:
        """Limit the name's length, to leave room for the suffix of its Jobs' names."""
        name = trees.name_of(obj)
        if len(name) > _CRON_NAME_LENGTH_MAX:
            detail = f"must be no more than {_CRON_NAME_LENGTH_MAX} characters"
            yield checks.invalid("metadata.name", name, detail)


def schedule_problems(schedule: str) -> Iterator[str]:
    """Yield a message for each problem of a cron schedule."""
    first_word, _, rest = schedule.partition(" ")
    has_zone_prefix = first_word.startswith(("TZ=", "CRON_TZ="))
    try:
        cron.parse(rest.strip() if has_zone_prefix else schedule)
    except ValueError as error:
        yield str(error)
    if "TZ" in schedule:
        yield "cannot use TZ or CRON_TZ in schedule, use timeZone field instead"


def _validate_time_zone(zone: str | None, field: str) -> Causes:
    if zone is None:
        return
    if not zone:
        yield checks.invalid(field, zone, "timeZone must be nil or non-empty string")
        return
    if any(part in (".", "..") or not _TIME_ZONE_PART.fullmatch(part) for part in zone.split("/")):
        yield checks.invalid(field, zone, f"unknown time zone {zone}")
        return
    if zone.lower() == "local":
        detail = (
            "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones"
        )
        yield checks.invalid(field, zone, detail)
    import zoneinfo  # lazy: only CronJobs with a time zone need it

    try:
        zoneinfo.ZoneInfo(zone)
    except zoneinfo.ZoneInfoNotFoundError, ValueError, OSError:
        if zone.lower() != "local":  # "local" was reported above
            yield checks.invalid(field, zone, f"unknown time zone {zone}")
