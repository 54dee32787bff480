"""Validation of Jobs and CronJobs, and of their updates."""

from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from tests.support.writes import (
    create,
    create_errors,
    pod_template,
    set_spec,
    update,
    update_errors,
)

TEMPLATE = pod_template(restartPolicy="Never")
INDEXED = {"completionMode": "Indexed", "completions": 3}
IF_MANY = "when completions are above 100000 and used with backoff limit per index"


def job(**spec: Any) -> Json:
    return create("Job", "batch/v1", spec={"template": TEMPLATE, **spec})


def errors(**spec: Any) -> list[str]:
    return create_errors("Job", "batch/v1", spec={"template": TEMPLATE, **spec})


@pytest.mark.parametrize(
    ("spec", "messages"),
    [
        (INDEXED, []),
        ({**INDEXED, "backoffLimitPerIndex": 1, "maxFailedIndexes": 2}, []),
        ({"parallelism": -1, "backoffLimit": -1}, [
            "parallelism: Invalid value: -1: must be greater than or equal to 0",
            "backoffLimit: Invalid value: -1: must be greater than or equal to 0",
        ]),
        ({"maxFailedIndexes": 1}, [
            "backoffLimitPerIndex: Required value: when maxFailedIndexes is specified",
            "maxFailedIndexes: Invalid value: 1: requires indexed completion mode",
        ]),
        ({"completionMode": "Indexed", "parallelism": 100001}, [
            "completions: Required value: when completion mode is Indexed",
            "parallelism: Invalid value: 100001: must be less than or equal to 100000 when "
            "completion mode is Indexed",
        ]),
        ({**INDEXED, "backoffLimitPerIndex": 1, "maxFailedIndexes": 4}, [
            "maxFailedIndexes: Invalid value: 4: must be less than or equal to completions",
        ]),
        ({**INDEXED, "completions": 100001, "backoffLimitPerIndex": 1}, [
            "maxFailedIndexes: Required value: must be specified when completions is above 100000",
        ]),
        (
            {
                **INDEXED,
                "completions": 100001,
                "parallelism": 10001,
                "backoffLimitPerIndex": 1,
                "maxFailedIndexes": 1,
            },
            [f"parallelism: Invalid value: 10001: must be less than or equal to 10000 {IF_MANY}"],
        ),
        ({"managedBy": "me"}, [
            'managedBy: Invalid value: "me": must be a domain-prefixed path (such as '
            '"acme.io/foo")',
        ]),
        ({"podReplacementPolicy": "Now"}, [
            'podReplacementPolicy: Unsupported value: "Now": supported values: "Failed", '
            '"TerminatingOrFailed"',
        ]),
    ],
)  # fmt: skip
def test_job_counts_are_validated_against_the_completion_mode(
    spec: Json, messages: list[str]
) -> None:
    assert errors(**spec) == [f"spec.{each}" for each in messages]


CODES = {"operator": "In", "values": [1, 3]}
READY = {"type": "Ready", "status": "True"}


@pytest.mark.parametrize(
    ("rule", "messages"),
    [
        ({"action": "FailJob", "onExitCodes": CODES}, []),
        ({"action": "Ignore", "onPodConditions": [READY]}, []),
        ({"action": "FailIndex", "onExitCodes": CODES}, [
            '.action: Invalid value: "FailIndex": requires the backoffLimitPerIndex to be set',
        ]),
        ({"action": "Retry", "onExitCodes": CODES}, [
            '.action: Unsupported value: "Retry": supported values: "Count", "FailIndex", '
            '"FailJob", "Ignore"',
        ]),
        ({"action": "Count"}, [
            ": Invalid value: specifying one of OnExitCodes and OnPodConditions is required",
        ]),
        ({"action": "Count", "onExitCodes": {**CODES, "values": [3, 1, 1, 0]}}, [
            ".onExitCodes.values[2]: Duplicate value: 1",
            ".onExitCodes.values[3]: Invalid value: 0: must not be 0 for the In operator",
            ".onExitCodes.values: Invalid value: [3,1,1,0]: must be ordered",
        ]),
        ({"action": "Count", "onExitCodes": {**CODES, "containerName": "no"}}, [
            '.onExitCodes.containerName: Invalid value: "no": must be one of the container or '
            "initContainer names in the pod template",
        ]),
    ],
)  # fmt: skip
def test_pod_failure_policy_rules_are_validated(rule: Json, messages: list[str]) -> None:
    actual = errors(podFailurePolicy={"rules": [rule]})
    assert actual == [f"spec.podFailurePolicy.rules[0]{each}" for each in messages]


def test_pod_failure_policy_requires_restart_policy_never() -> None:
    policy = {"rules": [{"action": "Count", "onExitCodes": CODES}]}
    template = pod_template(restartPolicy="OnFailure")
    assert errors(podFailurePolicy=policy, template=template) == [
        'spec.template.spec.restartPolicy: Invalid value: "OnFailure": only "Never" is supported '
        "when podFailurePolicy is specified"
    ]


@pytest.mark.parametrize(
    ("rule", "messages"),
    [
        ({"succeededIndexes": "0,1-2"}, []),
        ({"succeededCount": 1}, []),
        ({}, [": Required value: at least one of succeededCount or succeededIndexes must be "
              "specified"]),
        ({"succeededCount": 4}, [
            ".succeededCount: Invalid value: 4: must be less than or equal to 3 (the number of "
            "specified completions)",
        ]),
        ({"succeededIndexes": "2,1"}, [
            '.succeededIndexes: Invalid value: "2,1": error parsing succeededIndexes: '
            "non-increasing order, previous: 2, current: 1",
        ]),
        ({"succeededIndexes": "3"}, [
            '.succeededIndexes: Invalid value: "3": error parsing succeededIndexes: too large '
            'index: "3"',
        ]),
        ({"succeededIndexes": "0-1", "succeededCount": 3}, [
            ".succeededCount: Invalid value: 3: must be less than or equal to 2 (the number of "
            "indexes in the specified succeededIndexes field)",
        ]),
    ],
)  # fmt: skip
def test_success_policy_rules_are_validated(rule: Json, messages: list[str]) -> None:
    actual = errors(**INDEXED, successPolicy={"rules": [rule]})
    assert actual == [f"spec.successPolicy.rules[0]{each}" for each in messages]


def test_job_template_is_mutable_only_while_suspended_and_inactive() -> None:
    def move(new: Json) -> None:
        new["spec"]["template"]["spec"]["nodeSelector"] = {"disk": "ssd"}

    [message] = update_errors(job(), move)
    assert message.startswith("spec.template: Invalid value: {")
    assert message.endswith("}: field is immutable")
    assert update_errors(job(suspend=True), move) == []
    active = update(
        job(suspend=True), lambda new: new.update(status={"active": 1}), subresource="status"
    )
    assert len(update_errors(active, move)) == 1


def test_indexed_job_completions_change_only_with_parallelism() -> None:
    old = job(**INDEXED, parallelism=3)
    assert update(old, set_spec(completions=5, parallelism=5))["metadata"]["generation"] == 2
    assert update_errors(old, set_spec(completions=5)) == [
        "spec.completions: Invalid value: 5: can only be modified in tandem with spec.parallelism"
    ]
    assert update_errors(job(), set_spec(completions=5)) == [
        "spec.completions: Invalid value: 5: field is immutable"
    ]


def cron_errors(**spec: Any) -> list[str]:
    base = {"schedule": "* * * * *", "jobTemplate": {"spec": {"template": TEMPLATE}}}
    return create_errors("CronJob", "batch/v1", spec={**base, **spec})


@pytest.mark.parametrize(
    ("spec", "messages"),
    [
        ({"schedule": "@hourly", "timeZone": "Europe/Berlin"}, []),
        ({"schedule": "TZ=UTC 0 * * * *"}, [
            'schedule: Invalid value: "TZ=UTC 0 * * * *": cannot use TZ or CRON_TZ in schedule, '
            "use timeZone field instead",
        ]),
        ({"timeZone": "Europe/Atlantis"}, [
            'timeZone: Invalid value: "Europe/Atlantis": unknown time zone Europe/Atlantis',
        ]),
        ({"timeZone": ""}, [
            'timeZone: Invalid value: "": timeZone must be nil or non-empty string',
        ]),
        ({"concurrencyPolicy": "Maybe", "startingDeadlineSeconds": -1}, [
            "startingDeadlineSeconds: Invalid value: -1: must be greater than or equal to 0",
            'concurrencyPolicy: Unsupported value: "Maybe": supported values: "Allow", "Forbid", '
            '"Replace"',
        ]),
        ({"jobTemplate": {"spec": {"template": TEMPLATE, "manualSelector": True}}}, [
            'jobTemplate.spec.manualSelector: Unsupported value: true: supported values: "nil", '
            '"false"',
        ]),
    ],
)  # fmt: skip
def test_cron_job_schedule_time_zone_and_template_are_validated(
    spec: Json, messages: list[str]
) -> None:
    assert cron_errors(**spec) == [f"spec.{each}" for each in messages]


def test_cron_job_name_is_limited_to_52_characters() -> None:
    name = "a" * 53
    spec = {"schedule": "* * * * *", "jobTemplate": {"spec": {"template": TEMPLATE}}}
    assert create_errors("CronJob", "batch/v1", name=name, spec=spec) == [
        f'metadata.name: Invalid value: "{name}": must be no more than 52 characters'
    ]


def test_an_empty_pod_failure_policy_replaces_failed_pods_only() -> None:
    assert job(podFailurePolicy={})["spec"]["podReplacementPolicy"] == "Failed"
