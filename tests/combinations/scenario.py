"""Play the steps of one scenario.

The waits here only make interesting states likely. Each has a short bound, after which the
scenario continues, and no check depends on them.
"""

from __future__ import annotations

import threading
import traceback
from contextlib import suppress
from time import monotonic, sleep, time

from django.core.management import CommandError, call_command
from django.db import connection

import django_pgjobs
from django_pgjobs.models import ActiveJob, CompletedJob, JobAttempt
from tests import ledger
from tests.combinations.client import Client, pick
from tests.combinations.jobs import JOBS, release
from tests.combinations.plan import Request
from tests.rig.processes import PATIENCE

try:
    from django_pgjobs.operations import actions
except ImportError:
    # Older revisions of the package.
    from django_pgjobs.administration import operations as actions

#: Seconds after which an open request commits, in case the scenario is waiting for its locks.
LONGEST_REQUEST = 2.5

_maintaining = threading.Lock()


class RequestThread(threading.Thread):
    """A request that keeps its transaction open until ``may_close`` is set."""

    def __init__(self, client, request, number):
        super().__init__(name=f"r{number}", daemon=True)
        self.client, self.request = client, request
        self.last_step = number + request.open_for
        self.is_ready, self.may_close = threading.Event(), threading.Event()

    def run(self):
        try:
            self.client.send(self.request, self.name, self._stay_open)
        except Exception:
            ledger.write("error", self.client.tenant, error=traceback.format_exc())
        finally:
            self.is_ready.set()
            connection.close()

    def _stay_open(self):
        self.is_ready.set()
        self.may_close.wait(LONGEST_REQUEST)


class ScenarioPlayer:
    """Has a method for each event of a plan."""

    def __init__(self, scenario, workers):
        self.scenario = scenario
        self.tenant = scenario.tenant
        self.workers = workers
        self.client = Client(self.tenant, JOBS)
        self.threads = []
        self.noted = set()
        self.readers = {}

    def play(self):
        """Play all steps. Jobs may still be unfinished afterward."""
        try:
            for number, step in enumerate(self.scenario.steps):
                if isinstance(step, Request):
                    self._open(step, number)
                else:
                    getattr(self, step.name)(step.pick)
                    self.observe()
                self._close_requests(number)
        finally:
            release(self.tenant, forever=True)
            self._close_requests(float("inf"))
        for thread in self.threads:
            thread.join(PATIENCE)
            assert not thread.is_alive(), f"request {thread.name} of scenario {self.tenant} hangs"

    def _open(self, request, number):
        thread = RequestThread(self.client, request, number)
        self.threads.append(thread)
        thread.start()
        thread.is_ready.wait(0.01 if request.is_rushed else 0.2)

    def _close_requests(self, number):
        for thread in self.threads:
            if thread.last_step <= number and not thread.may_close.is_set():
                thread.may_close.set()
                thread.join(0 if thread.request.is_rushed else 0.2)

    def _jobs(self, model, **filters):
        jobs = model.objects.filter(tenant_id=self.tenant, **filters).exclude(job_name="hook")
        return list(jobs.order_by("id").values_list("id", flat=True))

    def observe(self):
        """Log the ends and the unsuccessful attempts that are new in the history."""
        if hasattr(django_pgjobs, "JobOutput"):
            self._follow_output()
        for row in CompletedJob.objects.filter(tenant_id=self.tenant):
            self._note_once(
                "finished",
                job=row.id,
                generation=row.generation,
                claim=row.claims,
                status=row.status,
                result=row.result,
                message=row.error_message,
                fingerprint=row.fingerprint,
                # Older releases have no such columns.
                end_reason=getattr(row, "end_reason", None),
                cause=getattr(row, "cause_id", None),
                claimed_at=row.locked_at and row.locked_at.timestamp(),
                ended_at=row.completed_at.timestamp(),
            )
        for row in JobAttempt.objects.filter(tenant_id=self.tenant):
            self._note_once(
                "attempt",
                job=row.job_id,
                generation=row.generation,
                claim=row.claim,
                outcome=row.outcome,
                error=row.error_class,
                claimed_at=row.started_at.timestamp(),
                ended_at=row.finished_at.timestamp(),
            )

    def _follow_output(self):
        """Continue reading each job's output, as a reader that keeps reconnecting."""
        completed = self._jobs(CompletedJob, status="completed")
        for job in {*self._jobs(ActiveJob, claims__gt=0), *completed} - self.noted:
            text, position = self.readers.get(job, ("", None))
            # Another scenario's maintenance may apply the retention at any time.
            with suppress(django_pgjobs.exceptions.JobNotFound):
                new = django_pgjobs.get_job(job).read_output(position)
                text = new.text if new.is_restart else text + new.text
                self.readers[job] = text, new.position
                if job in completed:
                    self.noted.add(job)
                    ledger.write("output", self.tenant, job=job, text=text)

    def _note_once(self, event, **fields):
        identity = (event, fields["job"], fields["generation"], fields["claim"])
        if identity not in self.noted:
            self.noted.add(identity)
            ledger.write(event, self.tenant, **fields)

    def pause(self, number):
        sleep(0.05 + 0.1 * number)

    def release(self, _):
        release(self.tenant)

    def drain(self, _):
        """Release handlers until the committed jobs have finished."""
        _wait_briefly(lambda: release(self.tenant) or not self._jobs(ActiveJob), 1.0)

    def await_start(self, _):
        _wait_briefly(lambda: self._jobs(ActiveJob, status="running"), 3.0)
        # An attempt that is cancelled before its handler is called ends at once.
        sleep(0.3)

    def cancel(self, number):
        self._cancel(time(), pick(self._jobs(ActiveJob), number))

    def cancel_running(self, number):
        began = time()
        running = _wait_briefly(lambda: self._jobs(ActiveJob, status="running"), 0.3)
        self._cancel(began, pick(running, number))

    def _cancel(self, began, job):
        """Cancel a job that was unfinished after ``began``. Its parent may have cancelled it."""
        if job:
            answer = actions.cancel(None, [job])
            if not answer.skipped:
                was_running = bool(answer.requested)
                ledger.write("cancel", self.tenant, began=began, job=job, was_running=was_running)

    def redrive(self, number):
        job = pick(self._jobs(CompletedJob, status__in=["dead", "cancelled"]), number)
        if job:
            # The redrive removes the job's end from the history.
            self.observe()
            began = time()
            answer = actions.redrive(None, [job])
            for returned in answer.redriven + answer.dependents:
                ledger.write("redrive", self.tenant, began=began, job=returned, cause=job)

    def retention(self, _):
        """Backdate the history and run maintenance: the shortest retention is an hour."""
        finished = self._jobs(CompletedJob)
        self.observe()
        for job in finished:
            ledger.write("backdate", self.tenant, job=job)
        with _maintaining:
            with connection.cursor() as cursor:
                cursor.execute(
                    "UPDATE jobs_completed SET completed_at = completed_at - interval '2 hours' "
                    "WHERE id = ANY (%s)",
                    [finished],
                )
            try:
                call_command("pgjobs_maintain", "--once")
            except CommandError as error:
                # A service may give up on a lock of an open request.
                if "lock timeout" not in str(error):
                    raise

    def kill_worker(self, number):
        self.workers.restart(number, gracefully=False)

    def stop_worker(self, number):
        self.workers.restart(number, gracefully=True)


def _wait_briefly(condition, seconds):
    deadline = monotonic() + seconds
    while not (value := condition()) and monotonic() < deadline:
        sleep(0.05)
    return value
