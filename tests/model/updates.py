"""The rules for enqueues that update or continue the work of a key.

``replace`` acts on the work. A job that hasn't started gets the new arguments, and the time and
expiry that the call names. One that has started is superseded by a new job, which waits for the
same parents. With ``if_missing="skip"``, no job is ever written. A job's next run is no
correction, so it supersedes nothing.
"""

from __future__ import annotations

from dataclasses import replace

from tests.model.rules import Queue
from tests.model.state import CONDITIONS, Refused


class UpdatedQueue(Queue):
    def replace(self, new):
        duplicates = [
            job for job in self.duplicates(new) if self.predecessor_status(job) != "completed"
        ]
        if new.if_missing and not duplicates:
            return "missing", []
        yields = new.if_missing or new.if_started in {"skip", "raise"}
        # The successor of a cancelled job is superseded together with it.
        started = [
            job
            for job in duplicates
            if job.has_started or (self.predecessor_status(job) == "running" and not yields)
        ]
        unstarted = [job for job in duplicates if job not in started]
        # A job can't take the place of one that it waits for.
        heirs = [job for job in unstarted if not self.waits_for(job, started)]
        current = [job for job in started if not (self.successor(job) or job.has_erased_successor)]
        is_protected = yields and (current if heirs else started)
        if not new.if_missing and self.forfeit_if_doomed(heirs):
            return self.replace(new)
        if is_protected and not unstarted:
            if new.if_started == "raise":
                raise Refused("JobAlreadyStarted")
            return "found", started
        # Duplicates that were written side by side, with different parents, all have to run.
        for job in unstarted:
            self.give_arguments(job, new)
        if is_protected:
            return "replaced", heirs or unstarted
        if heirs:
            self.supersede(*dict.fromkeys(heirs + unstarted))
            return "replaced", heirs
        new.has_shared_key = any(
            job.status == "running"
            and not (job.shares_key or job.is_next_run or job.has_yielded_key)
            and not self.successor(job)
            for job in duplicates
        )
        self.supersede(self.write(new), *unstarted)
        self.inherit_parents(new, started)
        return "added" if duplicates else "created", [new]

    def forfeit_if_doomed(self, jobs):
        """Free the key of jobs if none of them can run. Return whether there were such jobs."""
        doomed = jobs if all(map(self.will_be_cancelled, jobs)) else []
        for job in doomed:
            job.has_lost_key = job.has_forfeited = True
        return bool(doomed)

    def write(self, job):
        for option in CONDITIONS:
            setattr(job, option, [self.heir(name) for name in getattr(job, option)])
        if {*job.after} & {*job.after_failed}:
            raise Refused("InvalidOption")
        return super().write(job)

    def heir(self, name):
        """Return the parent that a new dependent waits for in place of this one."""
        old = self.jobs.get(name)
        new = old and not old.is_deleted and self.jobs.get(old.superseded_by)
        return self.heir(new.name) if new and not new.is_deleted else name

    def debounce(self, new):
        for job in self.duplicates(new):
            if not job.has_started and not job.is_redriven:
                self.give_arguments(job, new)
                job.position, job.has_turn = new.position, False
                if not new.replace:
                    latest = max(job.created_at + job.declared.debounce_at_most, job.due_at)
                    job.due_at = min(new.due_at, latest)
                    job.expires = new.expires
                    job.expires_at = new.expires and job.due_at + new.expires
                return "replaced", [job]
        return "created", [self.write(new)]

    def give_arguments(self, job, new):
        job.account, job.amount = new.account, new.amount
        job.previous_run = None
        if new.group and new.group != job.group:
            job.group, job.position, job.has_turn = new.group, self.last_position(), False
        if new.replace:
            if new.has_time:
                job.due_at = new.due_at
                job.has_turn &= job.due_at <= self.now
            # The model's expiries are all durations, which move with the time.
            if new.expires or (new.has_time and job.expires_at is not None):
                job.expires = new.expires or job.expires
                job.expires_at = job.due_at + job.expires

    def inherit_parents(self, new, started):
        """Except for those that would wait for the new job, or have succeeded and are gone."""
        own = [new, *started]
        for job in reversed(started):
            for option in CONDITIONS:
                for name in getattr(job, option):
                    parents, parent = self.expand([name]), self.jobs.get(name)
                    is_cycle = any(
                        one.is_unfinished and (one in own or self.waits_for(one, own))
                        for one in parents
                    )
                    is_gone = parent and parent.is_deleted and parent.status == "completed"
                    is_met = is_gone and option != "after_failed"
                    if not (is_cycle or is_met or name in {*new.parents, job.predecessor}):
                        setattr(new, option, [*getattr(new, option), name])
                        new.is_released = False
        kept = {*new.parents, *self.outsiders(new.after_failed)}
        new.forgotten = {
            name
            for name in self.outsiders(new.parents) - kept
            if self.jobs[name].is_deleted and self.jobs[name].status == "completed"
        }

    def enqueue_from(self, job, request):
        """A running job enqueues other arguments. It isn't its own duplicate."""
        # With an explicit key, the new job may be shared with other people's jobs.
        if not job.unique_key:
            request = replace(request, tags=job.tags)
        has_next_runs = not job.declared.unique_for
        has_own_key = job.key and job.key == self.draft(request).key
        if has_own_key and job.is_asked_to_stop and (has_next_runs or job.declared.debounce):
            return "found", [job]
        next_runs = [other for other in self.unfinished() if other.previous_run == job.name]
        outcome, jobs = self.enqueue(replace(request, caller=job.name))
        if (
            has_own_key
            and job.declared.debounce
            and (outcome == "created" or jobs[0] in next_runs)
        ):
            jobs[0].previous_run = job.name
        is_own = outcome == "found" and self.chosen(request, jobs) is job
        is_outdated = self.successor(job) or job.has_erased_successor
        if not (is_own and has_next_runs) or is_outdated:
            return outcome, jobs
        new = self.write(self.draft(request))
        new.has_shared_key = new.is_next_run = True
        new.previous_run = job.name
        return "created", [new]
