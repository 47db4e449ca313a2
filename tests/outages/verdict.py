"""Verdict of a case: compare the tables and the ledger with what the workload expects."""

from __future__ import annotations

from psycopg.rows import namedtuple_row

from tests.invariants import check_invariants

FINISHED = """
SELECT status::text, attempt, result, error_class, payload ->> 'label' AS label, meta::text,
    ARRAY(
        SELECT concat_ws(' ', outcome, error_class) FROM job_attempts
        WHERE job_id = jobs_completed.id AND outcome NOT IN ('released', 'snoozed')
    ) AS failures
FROM jobs_completed
"""


def judge(connection, events, expectations):
    """Yield a sentence for each broken promise. ``events`` are pairs of an event and a label."""
    finished = connection.cursor(row_factory=namedtuple_row).execute(FINISHED).fetchall()
    effects = [label for (label,) in connection.execute("SELECT label FROM effects")]
    for expected in expectations:
        jobs = [job for job in finished if _is_meant(job, expected)]
        problems = [
            *_judge_runs(expected, events),
            *_judge_jobs(expected, jobs, events.count(("error", expected.label))),
            *_judge_results(expected, jobs, effects.count(expected.label)),
        ]
        yield from (f"{expected.label!r} {problem}" for problem in problems)
    for violation in check_invariants(connection):
        yield f"{violation.name}: {violation.rows}"


def _is_meant(job, expected):
    return expected.task.id in (job.meta or "") if expected.task else job.label == expected.label


def _judge_runs(expected, events):
    run = ("run", expected.label)
    runs = events.count(run)
    if runs != (max(runs, 1) if expected.runs is None else expected.runs):
        yield f"ran {runs} times"
    elif expected.after and ("run", expected.after) not in events[: events.index(run)]:
        yield f"ran before {expected.after!r}"


def _judge_jobs(expected, jobs, own_errors):
    if len(jobs) != expected.jobs:
        yield f"has {len(jobs)} finished jobs"
    for job in jobs:
        if job.status not in expected.statuses:
            yield f"is {job.status}: {job.error_class}"
        elif job.status == "dead":
            if expected.statuses == ("dead",) and not job.error_class.endswith("ValueError"):
                yield f"has lost its own error: {job.error_class}"
        elif max(job.attempt - 1, len(job.failures)) > own_errors + expected.losses:
            yield f"was charged an attempt: {job.failures}"


def _judge_results(expected, jobs, effects):
    completed = [job for job in jobs if job.status == "completed"]
    if effects != expected.books * len(completed):
        yield f"has {effects} effects"
    if expected.task:
        if repr(expected.task.result) != repr(expected.result):
            yield f"is {expected.task.state} with the result {expected.task.result!r:.100}"
    else:
        yield from (f"returned {job.result!r}" for job in completed if job.result != job.label)
