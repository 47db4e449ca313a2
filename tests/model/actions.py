"""The rest of the specification: redrives, the other operator actions, and retention."""

from __future__ import annotations

from dataclasses import replace

from tests.model.updates import UpdatedQueue


class OperatedQueue(UpdatedQueue):
    """An action returns what happened to a job, as in the results of ``operations``."""

    def redrive(self, jobs):
        """Return what happened to each job, and to its dependents."""
        # These would only be cancelled again, unless they come back with a parent.
        doomed = [job for job in jobs if job.is_cancelled_by_parents and self.is_doomed(job)]
        result = {job.name: "skipped" if job in doomed else self.bring_back(job) for job in jobs}
        returned = [job for job in jobs if result[job.name] == "redriven"]
        tried = set()
        while behind := [
            job
            for job in self.dependents(returned)
            if job.is_cancelled_by_parents and job.has_failed and job not in tried
        ]:
            tried.add(job := behind[0])
            result[job.name] = self.bring_back(job)
            if job.is_unfinished:
                returned.append(job)
                result[job.name] = "redriven" if job in jobs else "dependents"
        for job in self.dependents(returned):
            if job.is_unfinished and not job.is_under_way:
                job.is_released = job.has_turn = False
        for job in sorted(returned, key=lambda job: job.id):
            job.position, job.is_released = self.last_position(), not job.parents
        return result

    def bring_back(self, job):
        if job.status not in {"dead", "cancelled"} or job.is_erased or job.is_deleted:
            return "skipped"
        if any(self.is_standing_in(other, job) for other in self.unfinished()):
            return "skipped"
        if self.successor(job) or self.holders(job):
            return "conflicting"
        if not job.shares_key and (period := self.period(job)):
            period.holder = job.name
        job.due_at = self.now if job.has_run else max(job.due_at, self.now)
        if not job.is_cancelled_by_parents and job.due_at == self.now:
            job.expires_at = None
        job.status, job.attempts, job.is_cancelled_by_parents = "waiting", 0, False
        job.is_unneeded = job.is_spare = False
        job.is_released = job.has_run
        job.has_run = job.has_turn = job.is_asked_to_stop = job.has_erased_successor = False
        job.is_retry = job.is_next_run = job.has_yielded_key = job.has_lost_key = False
        job.has_forfeited = False
        job.is_redriven = True
        return "redriven"

    def is_standing_in(self, fallback, job):
        """Return whether a fallback is in the middle of doing a failed job's work."""
        return fallback.is_under_way and job in self.expand(fallback.after_failed)

    def cancel_all(self, jobs):
        """Return what happened to each job. Their next runs are cancelled too."""
        next_runs = [run for job in jobs if job.is_unfinished for run in self.next_runs(job)]
        result = {job.name: self.cancel(job) for job in jobs}
        if later := [run for run in next_runs if run.is_unfinished and run not in jobs]:
            self.cancel_all(later)
        return result

    def next_runs(self, job):
        """The next run of a superseded job can only be its successor."""
        successor = self.successor(job)
        linked = [other for other in self.unfinished() if other.previous_run == job.name]
        return [other for other in linked if successor in {None, other.name}]

    def cancel(self, job):
        if job.status == "running":
            job.is_asked_to_stop = True
            return "requested"
        if job.status == "waiting" and job.has_run and self.successor(job):
            self.hand_over(job)
        elif job.status == "waiting":
            self.end(job, "cancelled")
        elif job.is_cancelled_by_parents and not job.is_deleted:
            # It no longer comes back with its parent.
            job.is_cancelled_by_parents = False
        else:
            return "skipped"
        return "cancelled"

    def reschedule(self, job, delay):
        if job.status != "waiting":
            return "skipped"
        if job.expires_at is not None and job.expires_at <= self.now + delay and not job.has_run:
            return "expiring"
        if self.is_late_retry(job, delay):
            return "expiring"
        job.due_at = self.now + delay
        if delay and not job.has_run:
            job.has_turn = False
        return "rescheduled"

    def prioritize(self, job, priority):
        if not job.is_unfinished:
            return "skipped"
        job.priority = priority
        return "changed"

    def move(self, job, queue=None, kind=None):
        moved = replace(job, queue=queue or job.queue, kind=kind or job.kind)
        if job.status != "waiting" or (moved.queue, moved.kind) == (job.queue, job.kind):
            return "skipped"
        if moved.kind != job.kind and (
            (job.key and (job.declared.debounce or job.shares_key or job.has_shared_key))
            or moved.declared.debounce
            or moved.declared.unique_for
            or (moved.declared.unique_by and not job.is_released)
            or replace(moved, group=None).group_key not in {None, job.group}
            or self.holders(replace(moved, shares_key=False))
            or self.successor(moved)
        ):
            return "refused"
        job.shares_key &= moved.kind == job.kind
        job.queue, job.kind = moved.queue, moved.kind
        return "moved"

    def purge(self, job):
        if job.status == "running" or job.is_deleted:
            return "skipped"
        if job.status == "waiting" and job.has_run and self.successor(job):
            self.hand_over(job)
        elif job.status == "waiting":
            # No hook runs.
            job.status = "cancelled"
        job.is_deleted = True
        return "purged"

    def erase(self, job):
        if job.is_unfinished:
            self.cancel_all([job])
        if not job.is_unfinished:
            job.is_erased, job.tags = True, ()
            self.periods = {k: p for k, p in self.periods.items() if p.holder != job.name}
            for other in self.unfinished():
                if self.successor(other) == job.name and not other.declared.debounce:
                    other.has_erased_successor = True
            self.latest = {k: one for k, one in self.latest.items() if one.name != job.name}

    def apply_retention(self, weeks):
        """Delete old history. That never changes what happens to the jobs that remain."""
        for job in self.existing():
            job.is_deleted = not job.is_unfinished and job.finished_at + weeks <= self.now
        awaited = {parent for job in self.existing() for parent in job.parents}
        for name, batch in self.batches.items():
            is_needed = name in awaited or any(job.is_unfinished for job in self.members(name))
            batch.is_deleted |= batch.created_at + weeks <= self.now and not is_needed
