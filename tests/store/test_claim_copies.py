"""SQL that is repeated in several statements, so that each file stands alone, stays in sync."""

from __future__ import annotations

import re

import pytest

from django_pgjobs.sql import statement, statement_names

CLAIMS = ["claim/claim_chunk", "claim/claim_jobs", "claim/claim_jobs_of_tenant"]
QUEUE_SCANS = [
    "claim/list_queues",
    "observe/read_queues",
    "observe/read_waits",
    "quotas/count_pending_jobs",
]


def cte(name, cte_name):
    """Return the body of a statement's common table expression, without comments."""
    (body,) = re.findall(
        rf"\b{cte_name} AS (?:MATERIALIZED )?\(\n(.*?)\n\)", statement(name), re.S
    )
    return body


def update_of(name):
    # claim_jobs has already read this sequence, to count the running jobs.
    return cte(name, "claimed").replace(
        "SELECT newest FROM running_epochs", "SELECT last_value FROM jobs_running_epoch"
    )


@pytest.mark.parametrize("name", CLAIMS[1:])
def test_all_claims_update_and_return_the_same_columns(name):
    assert update_of(name) == update_of(CLAIMS[0])


@pytest.mark.parametrize("name", QUEUE_SCANS[1:])
def test_all_queue_scans_are_the_same(name):
    assert cte(name, "live") == cte(QUEUE_SCANS[0], "live")


@pytest.mark.parametrize(
    ("copies", "marker"),
    [
        (CLAIMS, "attempt = job.attempt + 1"),
        (QUEUE_SCANS, "> (live.epoch, live.queue_name)"),
    ],
    ids=["claims", "queue scans"],
)
def test_every_copy_is_compared(copies, marker):
    assert [name for name in statement_names() if marker in statement(name)] == copies
