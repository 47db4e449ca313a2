"""The rules for keys, dependencies, batches and groups, as an in-memory queue.

This is the specification: it says what users should get, and nothing about tables or locks.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

from tests.model.state import BACKOFF, CONDITIONS, LIMIT, Batch, Job, Period, Refused


class Queue:
    def __init__(self):
        self.now = 0
        self.jobs = {}
        self.batches = {}
        self.periods = {}
        #: For each key, the job that has superseded all earlier ones, alone and with its peers.
        self.latest = {}
        #: Names of queues and of kinds.
        self.paused = set()
        #: The limit's overrides, by number, tenant and account. None stands for all.
        self.overrides = {}
        #: How much of the limit's rate is used, by week, tenant and account.
        self.starts = Counter()
        #: The jobs whose ``on_failure`` hook was enqueued, once for each time.
        self.hooks = []

    def existing(self):
        return sorted((j for j in self.jobs.values() if not j.is_deleted), key=lambda job: job.id)

    def unfinished(self):
        return [job for job in self.existing() if job.is_unfinished]

    # Keys

    def duplicates(self, job):
        """A rename changes no key, and an expired job has none, even before it is cancelled."""
        alive = [other for other in self.unfinished() if not self.has_expired(other)]
        alive = [other for other in alive if not (self.is_late_retry(other) or other.has_lost_key)]
        return [other for other in alive if job.key and other.key == job.key]

    def has_expired(self, job):
        return job.expires_at is not None and job.expires_at <= self.now and not job.has_run

    def is_late_retry(self, job, delay=0):
        if self.successor(job):
            return False
        starts_over = job.status == "waiting" and job.is_retry and not job.has_checkpoint
        return starts_over and job.expires_at is not None and job.expires_at <= self.now + delay

    def holders(self, job):
        """Return the jobs that keep this one from being enqueued, redriven or moved."""
        if job.declared.debounce:
            return []
        duplicates = self.duplicates(job)
        # A job that is still waiting for its parents may never run.
        found = [other for other in duplicates if other.is_released or not other.shares_key]
        if job.shares_key:
            # A duplicate with other parents may run too early to stand in for it.
            twins = [
                one for one in duplicates if one.shares_key and one.conditions == job.conditions
            ]
            if job.name in self.jobs:
                twins = [one for one in twins if not one.has_yielded_key]
            return twins + (found if job.has_run else [])
        if job.declared.unique_for and job.name not in self.jobs:
            found = [other for other in found if not other.shares_key]
        if not found and (period := self.period(job)):
            holder = self.jobs[period.holder]
            if holder.status == "completed" and not holder.is_deleted:
                return [holder]
        return found

    def supersede(self, job, *peers):
        """From now on, older arguments for this job's key never start another attempt."""
        self.latest[job.key, bool(peers)] = replace(job)

    def successor(self, job):
        """Return the name of the job that has superseded this one, or None."""
        # It has lost its key, and is cancelled when its parents have finished.
        if job.has_forfeited:
            return None
        records = [one for (key, _), one in self.latest.items() if key == job.key]
        latest = max(records, key=lambda one: one.amount, default=None)
        return latest.name if latest and latest.amount > job.amount else None

    def hand_over(self, job, status="cancelled"):
        """End a superseded job. Whatever was waiting for it now waits for its successor."""
        self.end(job, status, is_unneeded=True)
        successor = job.superseded_by = self.successor(job)
        for name, batch in self.batches.items():
            if job in self.expand([name]):
                batch.outsiders = batch.outsiders - {job.name} | {successor}
        for other in self.existing():
            for option in CONDITIONS:
                names = getattr(other, option)
                setattr(other, option, [successor if one == job.name else one for one in names])

    def period(self, job):
        period = self.periods.get(job.key)
        return period if period and period.ends_at > self.now else None

    # Enqueueing

    def enqueue(self, request):
        """Return the outcome, and the jobs of which the caller may get any one."""
        outcome, jobs = self.find_or_write(self.draft(request))
        job = jobs and self.chosen(request, jobs)
        if request.batch and job and job.is_unfinished and job.batch != request.batch:
            # The batch would finish without it.
            raise Refused("EnqueueError")
        return outcome, jobs

    def chosen(self, request, jobs):
        """Of several holders, a plain enqueue gets the newest, preferably without parents."""

        def rank(job):
            return not self.successor(job), job.has_yielded_key or not job.shares_key, job.name

        return jobs[0] if request.replace else max(jobs, key=rank)

    def draft(self, request):
        declared = request.declared
        if request.replace and (request.parents or declared.unique_for or not request.key):
            raise Refused("InvalidOption")
        if declared.debounce and (
            request.if_started or request.if_missing or (request.parents and request.unique_key)
        ):
            raise Refused("InvalidOption")
        wait = request.delay
        if wait is None:
            wait = declared.debounce if declared.debounce and not request.parents else 0
        due_at = self.now + wait if request.at is None else request.at
        return Job(
            **vars(request) | {"group": request.group_key},
            name=request.amount,
            created_at=self.now,
            due_at=due_at,
            expires_at=request.expires and due_at + request.expires,
            position=self.last_position(),
            is_released=not request.parents,
            shares_key=bool(request.parents) and not (request.unique_key or request.is_throttled),
            conditions={(one, name) for one in CONDITIONS for name in getattr(request, one)},
        )

    def find_or_write(self, new):
        if new.declared.debounce and not new.parents:
            return self.debounce(new)
        if new.replace:
            return self.replace(new)
        return self.write_unless_held(new)

    def write_unless_held(self, new):
        if not (holders := self.holders(new)):
            return "created", [self.write(new)]
        if new.shares_key:
            holder = max(holders, key=lambda one: one.name)
        else:
            holder = self.chosen(replace(new, replace=False), holders)
        if self.predecessor_status(holder) == "completed":
            holder.has_lost_key = True
            return self.write_unless_held(new)
        if not new.shares_key and self.will_be_cancelled(holder, despite=new.after):
            holder.has_lost_key = holder.has_forfeited = True
            return self.write_unless_held(new)
        barred = {new.caller, *new.parents, *self.outsiders(new.parents)}
        if holder.is_stopping and not (new.after_failed or holder.name in barred):
            return self.restart(new, holder, holders)
        return "found", holders

    def restart(self, new, old, holders):
        """A job that is being cancelled gets a successor, which runs unless that job completes."""
        owners = [
            job
            for job in holders
            if job.shares_key == new.shares_key
            and not (job.is_next_run or job.has_yielded_key or self.successor(job))
        ]
        if others := [job for job in owners if not job.is_stopping]:
            return "found", others
        for job in owners:
            job.has_yielded_key = job.has_shared_key = True
        if not (self.successor(old) or old.has_erased_successor):
            new.predecessor, new.after_failed, new.is_released = old.name, [old.name], False
        return "created", [self.write(new)]

    def predecessor_status(self, job):
        """Return the status of the cancelled job that a successor still waits for, or None."""
        old = None if job.is_released else self.jobs.get(job.predecessor)
        return old.status if old and not old.is_deleted else None

    def write(self, job):
        parents = {*job.parents, *self.outsiders(job.parents)}
        if any((self.jobs | self.batches)[parent].is_deleted for parent in parents):
            raise Refused("EnqueueError")
        if self.outsiders(job.after) & {*job.after_failed}:
            raise Refused("InvalidOption")
        if job.batch and not self.may_join(job):
            raise Refused("EnqueueError")
        self.jobs[job.name] = job
        if job.declared.unique_for and not (job.shares_key or job.predecessor):
            self.periods[job.key] = Period(job.name, self.now + job.declared.unique_for)
        return job

    # Batches

    def enqueue_batch(self, name, requests, callbacks):
        members = [self.draft(replace(request, batch=name)) for request in requests]
        batch = self.batches[name] = Batch(created_at=self.now)
        for member in members:
            _, found = self.find_or_write(replace(member, position=self.last_position()))
            if found and (job := self.chosen(member, found)).batch != name:
                batch.outsiders.add(job.name)
        for option, request in callbacks.items():
            if request.if_missing:
                raise Refused("InvalidOption")
            callback = replace(self.draft(request), is_released=False)
            if len({one.tenant for one in members}) == 1:
                callback.tenant = request.tenant or members[0].tenant
            setattr(callback, option, [*getattr(request, option), name])
            callback.shares_key = not callback.is_throttled
            # A batch of the same jobs is the same condition, so submitting it twice is harmless.
            awaited = [job.name for job in self.expand([name])] or [name]
            callback.conditions |= {(option, parent) for parent in awaited}
            self.write_unless_held(callback)

    def members(self, batch):
        return [job for job in self.jobs.values() if job.batch == batch]

    def outsiders(self, parents):
        return {
            job for one in parents if one in self.batches for job in self.batches[one].outsiders
        }

    def may_join(self, job):
        members = self.members(job.batch)
        is_unused = not members and not any(job.batch in one.parents for one in self.jobs.values())
        is_open = is_unused or any(member.is_unfinished for member in members)
        # Anything that is newer than the batch may itself be waiting for the batch.
        may_form_cycle = any(
            name in self.batches
            or (self.jobs[name].is_unfinished and self.jobs[name].batch != job.batch)
            for name in job.parents
            if name >= job.batch
        )
        return is_open and not may_form_cycle

    def progress(self, batch):
        """Return the statuses that ``Batch.progress()`` counts."""
        counted = [job for job in self.expand([batch]) if job.batch == batch or not job.is_deleted]
        return ["unfinished" if job.is_unfinished else job.status for job in counted]

    # Dependencies

    def expand(self, parents):
        """Return the jobs that some parents stand for: waiting for a batch is waiting for them."""
        names = {*parents, *self.outsiders(parents)}
        return [job for job in self.jobs.values() if job.name in names or job.batch in names]

    def waits_for(self, job, others):
        parents = [parent for parent in self.expand(job.parents) if parent.is_unfinished]
        return any(parent in others or self.waits_for(parent, others) for parent in parents)

    def parent_statuses(self, job):
        """Return ``context.parents``, which leaves out a batch's members that weren't needed."""
        named = {*job.parents, *self.outsiders(job.parents)}
        hidden = {*job.forgotten, job.predecessor}
        parents = [one for one in self.expand(job.parents) if one.name not in hidden]
        reported = [
            self.stand_in(one) or one
            for one in parents
            if one.name in named or not one.is_unneeded
        ]
        return {one.name: one.status for one in reported}

    def stand_in(self, job):
        """Return the job that is reported for a successor whose work its predecessor has done."""
        if not job.is_spare or job.is_deleted or job.is_erased:
            return None
        old = self.jobs[job.predecessor]
        return job if old.is_unfinished else old

    def verdict(self, job):
        """Return what a job's parents mean: "wait", "run", "unmet", "unneeded" or "done"."""
        if any(parent.is_unfinished for parent in self.expand(job.parents)):
            return "wait"
        if any(parent.has_failed for parent in self.expand(job.after)):
            return "unmet"
        # An outsider stands in for a member whose work was needed.
        named = {*job.after, *self.outsiders(job.after)}
        parents = [self.jobs[name] for name in named if name in self.jobs]
        if any(one.is_unneeded and one.status == "cancelled" for one in parents):
            return "unneeded"
        if job.after_failed and not any(one.has_failed for one in self.expand(job.after_failed)):
            old = self.jobs[job.predecessor] if job.predecessor in job.after_failed else None
            return "done" if old and old.status == "completed" else "unneeded"
        return "unneeded" if job.has_forfeited else "run"

    def will_be_cancelled(self, job, despite=()):
        """Return whether a job waits for a success that it can't get, as things stand."""
        if job.status != "waiting" or job.is_released:
            return False
        names = {*job.after, *self.outsiders(job.after)} - {*despite}
        return any(
            parent.has_failed
            or (parent.is_stopping and not (self.successor(parent) or parent.has_erased_successor))
            or (parent.is_unfinished and parent.has_forfeited)
            or self.will_be_cancelled(parent)
            for parent in self.jobs.values()
            if parent.name in names or parent.batch in names
        )

    def awaits_hook(self, job):
        """A successor starts only when the hook of its predecessor has ended."""
        is_due = not job.is_released and self.verdict(job) == "run"
        return is_due and job.predecessor in self.hooks

    def awaits_hook_of_key(self, job):
        """The hook of an earlier job with its key could otherwise undo a new job's work."""
        is_new = not (job.has_run or job.is_redriven)
        return is_new and job.key and any(self.jobs[name].key == job.key for name in self.hooks)

    def is_doomed(self, job):
        return self.verdict(job) in {"unmet", "unneeded", "done"}

    def dependents(self, parents):
        return [job for job in self.existing() if {*parents} & {*self.expand(job.parents)}]

    def settle(self):
        """Do what happens by itself, soon after any call."""
        self.judge_dependents()
        for job in self.unfinished():
            if self.has_expired(job) or self.is_late_retry(job):
                self.end(job, "cancelled")
            elif self.successor(job) and job.status == "waiting" and not job.declared.debounce:
                self.hand_over(job)
        self.judge_dependents()

    def judge_dependents(self):
        while decided := [
            (job, verdict)
            for job in self.unfinished()
            if not (job.is_released or self.awaits_hook(job))
            and (verdict := self.verdict(job)) != "wait"
        ]:
            for job, verdict in decided:
                if verdict == "run":
                    job.is_released = True
                elif verdict == "done":
                    job.is_spare = True
                    self.end(job, "completed")
                else:
                    self.end(job, "cancelled", is_unneeded=verdict == "unneeded")
                    job.is_cancelled_by_parents = True

    # Groups and attempts

    def last_position(self):
        return 1 + max((job.position for job in self.jobs.values()), default=0)

    def is_ready(self, job):
        return job.status == "waiting" and job.is_released and job.due_at <= self.now

    def is_next_in_group(self, job):
        """A job keeps its turn through its retries. One that isn't ready is passed over."""
        line = [
            other
            for other in self.unfinished()
            if (other.tenant, other.group) == (job.tenant, job.group)
            and (other.has_turn or self.is_ready(other))
        ]
        return job is min(line, key=lambda other: (not other.has_turn, other.position))

    def allowed(self, number, job):
        """The narrowest override applies, but none lifts the pause of a wider one."""
        scopes = [(job.tenant, job.account), (job.tenant, None), (None, None)]
        values = [self.overrides.get((number, *scope)) for scope in scopes]
        if 0 in values:
            return 0
        return next(filter(None, values), LIMIT[number])

    def usage(self, job):
        permits = [
            other.permits
            for other in self.unfinished()
            if other.status == "running"
            and (other.tenant, other.account) == (job.tenant, job.account)
        ]
        return {
            "concurrency": sum(permits),
            "per_period": self.starts[self.now, job.tenant, job.account],
        }

    def taken(self, number, job):
        """A job that costs more than the concurrency, or than the rate, takes all of it."""
        return min(job.declared.cost, self.allowed(number, job))

    def has_permit(self, job):
        return all(
            0 < self.taken(number, job) <= self.allowed(number, job) - used
            for number, used in self.usage(job).items()
        )

    def startable(self):
        """Return the jobs of which a worker may start any one."""
        return [
            job
            for job in self.unfinished()
            if self.is_ready(job)
            and not (self.successor(job) or self.awaits_hook_of_key(job))
            and not {job.queue, job.kind} & self.paused
            and (not job.declared.is_limited or self.has_permit(job))
            and (not job.group or self.is_next_in_group(job))
        ]

    def start(self, job, *, saves_checkpoint):
        if job.declared.debounce and job.key:
            self.supersede(job)
        if job.declared.unique_for and job.predecessor:
            ends_at = job.created_at + job.declared.unique_for
            period = self.periods.get(job.key)
            self.periods[job.key] = Period(job.name, max(ends_at, period.ends_at if period else 0))
        job.status, job.has_run, job.has_turn = "running", True, True
        job.has_checkpoint |= saves_checkpoint
        job.attempts += 1
        if job.declared.is_limited:
            job.permits = self.taken("concurrency", job)
            self.starts[self.now, job.tenant, job.account] += self.taken("per_period", job)

    def finish(self, job, ending):
        job.is_retry = ending != "snooze"
        # No handler looks at is_cancelled.
        is_superseded = self.successor(job) or job.has_erased_successor
        if ending == "succeed" and not (is_superseded and job.is_asked_to_stop):
            self.complete(job)
        elif self.successor(job):
            self.hand_over(job)
        elif job.has_erased_successor:
            self.end(job, "cancelled", is_unneeded=True)
        elif ending == "cancel" or job.is_asked_to_stop:
            self.end(job, "cancelled")
        elif ending == "snooze":
            job.status, job.due_at, job.attempts = "waiting", self.now + 1, job.attempts - 1
        elif ending == "die" or job.attempts >= job.max_attempts:
            self.end(job, "dead")
        else:
            # The test helpers retry without a backoff after a crash.
            job.status, job.due_at = "waiting", self.now + (BACKOFF if ending == "fail" else 0)

    def complete(self, job):
        """Finished work stands, but a replace or a cancellation still reaches what follows."""
        if self.successor(job) and not job.declared.debounce:
            self.hand_over(job, "completed")
            return
        for other in self.unfinished() if job.is_asked_to_stop else ():
            if not other.is_released and job in self.expand(other.after):
                self.end(other, "cancelled")
        self.end(job, "completed")

    def end(self, job, status, *, is_unneeded=False):
        job.status, job.is_unneeded, job.finished_at = status, is_unneeded, self.now
        predecessor = self.jobs.get(job.predecessor)
        ends_first = predecessor is not None and predecessor.is_unfinished
        if job.has_failed and not (job.is_spare or ends_first):
            self.hooks.append(job.name)
