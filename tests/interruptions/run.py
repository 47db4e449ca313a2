"""Play a wave of cases on a real worker, and check what each has left behind."""

from __future__ import annotations

import fcntl
from datetime import timedelta
from random import Random
from time import monotonic, sleep

from django_pgjobs import enqueue_many
from django_pgjobs.operations import force_stop
from django_pgjobs.store.maintenance.upkeep import reap_leases
from tests.interruptions import jobs
from tests.reports.invariant import find_misreports
from tests.reports.observer import live_workers

STATUS = """
    SELECT status::text FROM jobs_active WHERE id = %(id)s
    UNION ALL SELECT status::text FROM jobs_completed WHERE id = %(id)s
"""
FAILURE = """
    SELECT outcome::text, concat_ws(chr(10), error_message, traceback) FROM job_attempts
    WHERE job_id = %s AND outcome::text IN ('failed', 'timeout', 'lost') ORDER BY finished_at
"""
SESSIONS = f"""
    SELECT pid, state, query FROM pg_stat_activity
    WHERE state <> 'idle' AND query LIKE '%-- interruptible'
        OR pid IN (SELECT pid FROM pg_locks WHERE classid = {jobs.LOCK_CLASS})
"""
OUTCOMES = {"force": "cancelled", "lost": "lost", "shutdown": "pending"}
ANSWERS = {"snooze": "retryable", "keep": "completed"}


class Player:
    """Plays on one worker, which is replaced after a shutdown or a fault."""

    def __init__(self, site, connection, patience):
        self.site = site
        self.folder = site.folder
        self.connection = connection
        self.patience = patience
        self.worker = None
        self.misreports = set()

    def start(self):
        """Start the worker, unless it is running."""
        self.worker = self.worker or self.site.start(
            "pgjobs_worker", "--skip-checks", "--no-maintain"
        )

    def wait_for(self, expected, ids):
        """Return a description of each job that doesn't get this outcome."""

        def others(ids):
            for job_id in ids:
                if (outcome := self._outcome(job_id))[0] != expected:
                    yield f"job {job_id} is not {expected}, but {outcome}"

        return self._lasting(others, ids)

    def play(self, wave):
        """Return a description of each fault."""
        self.start()
        is_shutdown = wave[0].kind == "shutdown"
        enqueued = enqueue_many(map(self._prepare, wave))
        ids = {case: one.id for case, one in zip(wave, enqueued, strict=True)}
        others = [jobs.bystander.enqueue(file=str(self._file(wave[0]))).id]
        faults = self._lasting(self._unstarted, ids)
        workers = live_workers(self.folder)
        self._interrupt(ids)
        faults += self._lasting(self._faults, ids)
        faults += self._new_misreports(stopped=workers)
        # This ends the abandoned handlers and the bystander.
        for case in wave:
            self._file(case).unlink()
        if not is_shutdown:
            prepared = [jobs.NEXT_JOBS[case.pool].prepare() for case in wave[::3]]
            others += [one.id for one in enqueue_many(prepared)]
            faults += self.wait_for("completed", others)
        if (code := self.worker.poll()) != (0 if is_shutdown else None):
            faults.append(f"the worker's exit code is {code}")
        # An abandoned handler that returns must not report again.
        faults += self._new_misreports(stopped=())
        if faults or is_shutdown:
            self.kill()
        self.connection.execute("DELETE FROM jobs_active")
        return faults

    def kill(self):
        """Kill the worker, and end the sessions that it has left."""
        if self.worker:
            self.worker.kill()
        self.worker = None
        self.connection.execute(f"SELECT pg_terminate_backend(pid) FROM ({SESSIONS}) AS left_over")

    def _new_misreports(self, *, stopped):
        found = find_misreports(
            self.connection, self.folder, stopped=stopped, patience=self.patience
        )
        new = set(found) - self.misreports
        self.misreports |= new
        return sorted(map(str, new))

    def _file(self, case, suffix=""):
        return self.folder / f"{case.seed}{suffix}"

    def _prepare(self, case):
        self._file(case).touch()
        handler = jobs.HANDLERS[case.pool, case.shape, case.has_timeout]
        # Jobs of different tenants never share a chunk.
        handler = handler.using(tenant=case.seed % 2**31)
        return handler.prepare(file=str(self._file(case)), reaction=case.reaction)

    def _interrupt(self, ids):
        first = next(iter(ids))
        sleep(Random(first.seed).uniform(0, jobs.TIMEOUT))
        if first.kind == "force":
            for job_id in ids.values():
                force_stop(job_id)
        elif first.kind == "lost":
            expire = "UPDATE jobs_active SET lease_expires = now() - interval '1s' WHERE id = %s"
            delay = timedelta(days=1000)
            for job_id in ids.values():
                with self.connection.transaction():
                    self.connection.execute(expire, [job_id])
                    reap_leases(self.connection, limit=1, backoff_base=delay, backoff_cap=delay)
        elif first.kind == "shutdown":
            self.worker.terminate()
            self.worker.wait(self.patience)

    def _lasting(self, find, ids):
        """Return the faults that ``find`` still yields when the patience has run out."""
        end = monotonic() + self.patience
        while any(find(ids)):
            if monotonic() > end:
                return list(find(ids))
            sleep(0.1)
        return []

    def _unstarted(self, ids):
        for case, job_id in ids.items():
            # A step may have to wait for a connection that another handler blocks.
            is_waiting = case.shape == "async_step" and self._outcome(job_id)[0] == "running"
            if not (case.has_timeout or is_waiting or self._file(case, ".started").exists()):
                yield f"{case} has not started"

    def _faults(self, ids):
        for case, job_id in ids.items():
            yield from (f"job {job_id}, {case}: {one}" for one in self._faults_of(case, job_id))
        for session in self.connection.execute(SESSIONS):
            yield f"a query, transaction or lock is left: {session}"

    def _faults_of(self, case, job_id):
        outcome, message = self._outcome(job_id)
        expected = OUTCOMES.get(case.kind, "timeout")
        # What an async step does about its cancellation doesn't keep that from the handler.
        is_overruled = (case.shape, outcome) == ("async_step", "timeout")
        if self._file(case, ".reacted").exists() and not is_overruled:
            expected = ANSWERS.get(case.reaction, expected)
        # An interrupted query aborts the transaction, which leaves no partial work to keep.
        is_aborted = (case.shape, case.reaction, outcome) == ("atomic", "keep", "failed")
        # A step that is still waiting for its connection at a shutdown suspends the job.
        is_suspended = (case.kind, case.shape, outcome) == ("shutdown", "async_step", "retryable")
        is_suspended &= not self._file(case, ".started").exists()
        if outcome != expected and not (is_aborted or is_suspended):
            yield f"is {outcome} instead of {expected}: {message}"
        if case.kind == "timeout" and "kept running" in message:
            yield f"was not interrupted: {message}"
        effects = self.connection.execute("SELECT FROM effects WHERE id = %s", [job_id]).rowcount
        if effects != (case.shape == "atomic" and outcome == "completed"):
            yield f"is {outcome} with {effects} effects"
        with self._file(case).open() as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                yield "a handler, program or task is still running"

    def _outcome(self, job_id):
        """Return the outcome and error of the job's first failure, or else its status."""
        (status,) = self.connection.execute(STATUS, {"id": job_id}).fetchone()
        return self.connection.execute(FAILURE, [job_id]).fetchone() or (status, "")
