"""Dependencies and batches: the end of a job may unblock or cancel the jobs that wait for it."""

from __future__ import annotations

from ... import signals
from ...schema.gate_names import JOB
from ...store.gates.dependencies import gates_opened_by
from .interface import RecordedAttempt


def note_gates(recorded: list[RecordedAttempt]) -> None:
    """Add the gates at which a job's dependents wait to ``job.gates``.

    The finisher then unblocks the jobs at all of those gates.
    """
    for record in recorded:
        job = record.attempt.job
        if record.stored.batch_id is not None:
            job.gates = [*job.gates, *gates_opened_by(job.id, record.stored.batch_id)]
        if cancelled := list(record.stored.cancelled_ids):
            job.gates = [*job.gates, *(f"{JOB}{job_id}" for job_id in cancelled)]
            signals.jobs_cancelled.send_robust(None, job_ids=cancelled, reason="dependency")
