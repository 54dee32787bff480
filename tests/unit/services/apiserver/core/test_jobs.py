"""Validation of Jobs and CronJobs, and of their updates."""

from collections.abc import Callable
from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from tests.support.writes import create, pod_template, refused, refused_update, update

TEMPLATE = pod_template(restartPolicy="Never")
INDEXED = {"completionMode": "Indexed", "completions": 3}
OF_MANY = "when completions are above 100000 and used with backoff limit per index"


def job(**spec: Any) -> Json:
    return create("Job", "batch/v1", spec={"template": TEMPLATE, **spec})


def against(**spec: Any) -> list[str]:
    return refused("Job", "batch/v1", spec={"template": TEMPLATE, **spec})


def changed(**spec: Any) -> Callable[[Json], None]:
    return lambda new: new["spec"].update(spec)


@pytest.mark.parametrize(
    ("spec", "said"),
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
            [f"parallelism: Invalid value: 10001: must be less than or equal to 10000 {OF_MANY}"],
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
def test_a_jobs_numbers_and_mode_suit_each_other(spec: Json, said: list[str]) -> None:
    assert against(**spec) == [f"spec.{each}" for each in said]


CODES = {"operator": "In", "values": [1, 3]}
READY = {"type": "Ready", "status": "True"}


@pytest.mark.parametrize(
    ("rule", "said"),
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
def test_a_pods_failure_is_judged_by_rules(rule: Json, said: list[str]) -> None:
    found = against(podFailurePolicy={"rules": [rule]})
    assert found == [f"spec.podFailurePolicy.rules[0]{each}" for each in said]


def test_pods_whose_failures_are_judged_do_not_restart() -> None:
    policy = {"rules": [{"action": "Count", "onExitCodes": CODES}]}
    template = pod_template(restartPolicy="OnFailure")
    assert against(podFailurePolicy=policy, template=template) == [
        'spec.template.spec.restartPolicy: Invalid value: "OnFailure": only "Never" is supported '
        "when podFailurePolicy is specified"
    ]


@pytest.mark.parametrize(
    ("rule", "said"),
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
def test_a_job_may_succeed_before_all_its_indexes_do(rule: Json, said: list[str]) -> None:
    found = against(**INDEXED, successPolicy={"rules": [rule]})
    assert found == [f"spec.successPolicy.rules[0]{each}" for each in said]


def test_a_jobs_template_changes_only_while_it_waits() -> None:
    def move(new: Json) -> None:
        new["spec"]["template"]["spec"]["nodeSelector"] = {"disk": "ssd"}

    [said] = refused_update(job(), move)
    assert said.startswith("spec.template: Invalid value: {")
    assert said.endswith("}: field is immutable")
    assert refused_update(job(suspend=True), move) == []
    told = update(
        job(suspend=True), lambda new: new.update(status={"active": 1}), subresource="status"
    )
    assert len(refused_update(told, move)) == 1


def test_an_indexed_job_grows_in_both_numbers_at_once() -> None:
    old = job(**INDEXED, parallelism=3)
    assert update(old, changed(completions=5, parallelism=5))["metadata"]["generation"] == 2
    assert refused_update(old, changed(completions=5)) == [
        "spec.completions: Invalid value: 5: can only be modified in tandem with spec.parallelism"
    ]
    assert refused_update(job(), changed(completions=5)) == [
        "spec.completions: Invalid value: 5: field is immutable"
    ]


def cron(**spec: Any) -> list[str]:
    base = {"schedule": "* * * * *", "jobTemplate": {"spec": {"template": TEMPLATE}}}
    return refused("CronJob", "batch/v1", spec={**base, **spec})


@pytest.mark.parametrize(
    ("spec", "said"),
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
def test_a_cron_job_says_when_and_what(spec: Json, said: list[str]) -> None:
    assert cron(**spec) == [f"spec.{each}" for each in said]


def test_a_cron_jobs_name_leaves_room_for_its_jobs() -> None:
    name = "a" * 53
    spec = {"schedule": "* * * * *", "jobTemplate": {"spec": {"template": TEMPLATE}}}
    assert refused("CronJob", "batch/v1", name=name, spec=spec) == [
        f'metadata.name: Invalid value: "{name}": must be no more than 52 characters'
    ]
