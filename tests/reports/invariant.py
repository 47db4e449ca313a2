"""Compare the observer's notes and the metrics with the stored ends of attempts.

No worker may report what isn't stored, or report it twice. Only a live worker owes a report: one
that is killed may have written an outcome just before.
"""

from __future__ import annotations

from collections import Counter
from time import monotonic, sleep
from typing import NamedTuple

from psycopg.rows import namedtuple_row

from tests.fixtures.workers import PATIENCE
from tests.reports.observer import live_workers, read_notes

KEEP_ENDS = """
CREATE TABLE kept_attempts (
    token bigint, job bigint, name text, worker text, claim integer, outcome text, error text
);
CREATE TABLE kept_statuses (token bigint, status text);
CREATE FUNCTION keep_attempt() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO kept_attempts VALUES (new.fence_token, new.job_id, new.job_name, new.worker_id,
        new.claim, new.outcome, new.error_class);
    RETURN NULL;
END $$;
CREATE FUNCTION keep_status() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO kept_statuses VALUES (new.fence_token, new.status);
    INSERT INTO kept_attempts
    SELECT new.fence_token, new.id, new.job_name, new.locked_by, new.claims, 'completed'
    WHERE new.status = 'completed';
    RETURN NULL;
END $$;
CREATE TRIGGER keep AFTER INSERT ON job_attempts FOR EACH ROW EXECUTE FUNCTION keep_attempt();
CREATE TRIGGER keep AFTER INSERT ON jobs_completed FOR EACH ROW EXECUTE FUNCTION keep_status();
"""

#: A row that moves to another partition is inserted twice. The reaper and force stops, which end
#: an attempt in place of its worker, store LeaseLost.
ENDS = """
SELECT DISTINCT job, name, worker, claim, outcome, error,
    status IS NOT NULL AS is_final,
    status IS NOT DISTINCT FROM 'dead' AS is_dead,
    error IS DISTINCT FROM %(lost)s AS is_by_worker,
    (error, outcome) IS NOT DISTINCT FROM (%(lost)s, 'lost') AS is_reaped
FROM kept_attempts LEFT JOIN kept_statuses USING (token)
"""

METRICS = """
SELECT job_name, replace(kind, 'suspended', 'snoozed'), sum(count)::integer
FROM job_statistics WHERE kind NOT IN ('wait', 'claim') GROUP BY 1, 2
"""

REDRIVEN = """
SELECT id FROM jobs_active WHERE generation > 0
UNION SELECT id FROM jobs_completed WHERE generation > 0
"""


class Report(NamedTuple):
    """A log line, signal, Sentry event or metric. The subject is a job's ID, or else its name."""

    kind: str
    subject: int | str
    details: tuple = ()


class Misreport(NamedTuple):
    """A report, and what is wrong with it."""

    report: Report
    fault: str

    def __str__(self):
        kind, subject, details = self.report
        return f"{kind} {list(details)} of job {subject} {self.fault}"


def keep_ends(connection):
    """Copy the end of every attempt from now on, because redrives and retention delete rows."""
    connection.execute(KEEP_ENDS)


def find_misreports(connection, folder, *, stopped=(), has_outages=False, patience=PATIENCE):
    """Return the reports that are wrong, repeated or missing. Workers may go on meanwhile.

    Args:
        connection: of psycopg, in autocommit mode.
        folder: of the observer.
        stopped: the IDs of workers that owe their reports although they have exited.
        has_outages: responses of the server may have been lost, and pool processes killed.
        patience: seconds to wait for the reports of what is stored by now.
    """
    due, deadline = _read_ends(connection), monotonic() + patience
    if any(end.outcome == "completed" for end in due):
        # Without these, no report would be owed.
        assert any(one.kind == "job_started" for one in read_notes(folder)), "no signal was noted"
    while True:
        # Reports follow the write, so they are read first.
        notes = read_notes(folder)
        metrics = _read_metrics(connection)
        ends = _read_ends(connection)
        wrong = [*_unfounded(notes, ends, by_process=has_outages), *_repeated_signals(notes)]
        missing = list(_missing(notes, metrics, due, live_workers(folder), stopped))
        if has_outages:
            # A worker that asks again what it has written can't find a death that was redriven.
            redriven = {job for (job,) in connection.execute(REDRIVEN)}
            wrong = [one for one in wrong if one.report.subject not in redriven]
            missing = [one for one in missing if one.report.subject not in redriven]
            missing = [one for one in missing if one.report.kind != "metric"]
        else:
            # A lost response repeats a write of metrics, and makes a commit look like a failure.
            wrong += [*_unfounded_metrics(metrics, ends), *_wrong_signals(notes, ends)]
        if wrong or not missing:
            return wrong
        if monotonic() > deadline:
            return missing
        sleep(0.2)


def _read_ends(connection):
    with connection.cursor(row_factory=namedtuple_row) as cursor:
        return cursor.execute(ENDS, {"lost": "django_pgjobs.exceptions.LeaseLost"}).fetchall()


def _read_metrics(connection):
    rows = connection.execute(METRICS)
    return Counter({Report("metric", name, (kind,)): count for name, kind, count in rows})


def _report(kind, of):
    """Return what identifies a report, from its note or from the end that it is about."""
    if kind == "sentry":
        return Report(kind, of.job)
    if kind == "log":
        return Report(kind, of.job, (of.worker, of.outcome, "dead" if of.is_dead else "not dead"))
    return Report(kind, of.job, (of.worker, of.claim))


def _count(notes):
    return Counter(_report(note.kind, note) for note in notes)


def _reports_of(end):
    if not end.is_reaped:
        yield _report("log", end)
    if end.is_dead:
        yield _report("sentry", end)


def _metrics_of(end):
    # The retry of a step is stored as a snooze with an error.
    is_step_retry = end.outcome == "snoozed" and end.error
    yield Report("metric", end.name, ("failed" if is_step_retry else end.outcome,))
    if end.is_dead:
        yield Report("metric", end.name, ("dead",))


def _beyond(made, stored):
    for report in made - stored:
        yield Misreport(report, f"is reported {made[report]} times, and stored {stored[report]}")


def _unfounded(notes, ends, *, by_process):
    stored = Counter(report for end in ends for report in _reports_of(end))
    groups = {}
    for note in notes:
        if note.kind in {"log", "sentry"}:
            groups.setdefault(by_process and note.pid, []).append(note)
    for group in groups.values():
        yield from _beyond(_count(group), stored)


def _unfounded_metrics(metrics, ends):
    return _beyond(metrics, Counter(report for end in ends for report in _metrics_of(end)))


def _repeated_signals(notes):
    # By process: a worker can't know whether its child had sent a signal before it was killed.
    sent = Counter((_report(one.kind, one), one.pid) for one in notes if "job_" in one.kind)
    for (report, _), count in sent.items():
        if count > 1:
            yield Misreport(report, f"is sent {count} times")


def _wrong_signals(notes, ends):
    """Signals precede the write, so they need to be right only about what the worker knew."""
    made = _count(notes)
    stored = {_report("job_finished", end): end for end in ends if end.is_by_worker}
    for note in notes:
        end = stored.get(report := _report(note.kind, note))
        # A lease that the worker gave up on may turn out to be valid.
        if end is None or note.outcome == "lost" or made[report] > 1:
            continue
        if end.outcome == "cancelled" and not made[_report("knew", end)]:
            continue
        # An atomic job may commit just as its worker stops waiting for it.
        if end.outcome == "completed" and note.outcome in {"released", "timeout"}:
            continue
        if note.outcome != end.outcome or (note.will_retry and end.is_final):
            said = f"{note.outcome}, will_retry={note.will_retry}"
            yield Misreport(report, f"says {said}, but {end} is stored")


def _missing(notes, metrics, ends, live, stopped):
    made, owed, workers = _count(notes) + metrics, Counter(), live.union(stopped)
    for end in ends:
        # A job that is requeued before its start has nothing to report.
        if end.worker in workers and not end.is_reaped and made[_report("job_started", end)]:
            owed.update([*_reports_of(end), *_metrics_of(end)])
            # A force stop can interrupt the receiver itself, and an exit doesn't wait for it.
            owed[_report("job_finished", end)] += end.is_by_worker and end.worker in live
    for report, count in (owed - made).items():
        yield Misreport(report, f"is missing {count} times")
