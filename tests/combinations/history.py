"""What the ledger proves about the jobs of one scenario.

A line about an operation has ``began``, so the operation took effect between that and ``at``.
The ledger does not have the instant of a commit or a claim, only times before and after it. Each
attribute below says which of the two it is. A check reports a violation only if every timing
within those bounds breaks the promise, so a slow machine finds less but raises no false alarm.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from math import inf
from types import SimpleNamespace

from tests.combinations.plan import Kind


@dataclass(eq=False, kw_only=True)
class Enqueue:
    """One job of one call. Most attributes are those of its ``Spec``."""

    request: str
    call: str
    function: str
    label: str
    kind: Kind
    key: int
    account: int
    has_explicit_key: bool
    replace: bool
    if_started: str | None
    group: str | None
    delay: float | None
    expires: float | None
    priority: int | None
    max_attempts: int
    batch: int | None
    is_callback: bool
    wants: str
    parents: list
    error: str | None
    job: int | None = None
    created: bool = False
    outcome: str | None = None
    #: Before and after the call.
    began: float
    returned: float
    #: The order of the enqueues within a request.
    position: int
    #: Before and after the commit or rollback.
    closing: float = 0
    closed: float = inf
    is_committed: bool = False
    #: Whether it or an equal job of its call has ``replace``: they may be written as one.
    call_replaces: bool = False

    @property
    def identity(self):
        """Equal for jobs with the same key, and None without a key."""
        has_key = self.kind.uniqueness or self.has_explicit_key
        return (self.kind.name, self.has_explicit_key, self.key) if has_key else None

    @property
    def takes_key(self):
        """Whether a plain enqueue finds its job, unlike most jobs that wait for others."""
        is_unique = self.kind.uniqueness != "debounce" and self.identity is not None
        is_throttled = self.kind.uniqueness == "unique_for" and self.wants != "after_failed"
        return is_unique and (self.has_explicit_key or is_throttled or not self.wants)

    @property
    def debounces(self):
        return self.kind.uniqueness == "debounce" and not self.wants

    @property
    def overwrites(self):
        return self.replace or self.debounces

    @property
    def group_key(self):
        return self.group or (f"account {self.account}" if self.kind.is_grouped else None)

    def commits_before(self, other):
        if self.request == other.request:
            return self.position < other.position
        return self.closed < other.closing

    def __str__(self):
        return f"enqueue {self.label}"


@dataclass(eq=False, kw_only=True)
class Run:
    """One call of a handler."""

    job: int
    claim: int
    kind: str
    label: str
    account: int | None
    #: Before the claim, and after the handler was called.
    claimed: float
    started: float
    #: The run had its lease from ``started`` at least until this time, which may be earlier.
    owned_until: float
    #: None if the process ended first.
    ending: str | None
    #: The id, status and result of each of ``context.parents``, if the handler read them.
    parents: list | None

    def __str__(self):
        return f"job {self.job} claim {self.claim}"


@dataclass(eq=False, kw_only=True)
class Life:
    """One generation of a job: from its enqueue or a redrive to its end."""

    job: int
    generation: int
    creator: Enqueue
    #: Before it was written, and before that was committed.
    began: float
    committing: float
    #: After it was written, and after that was committed.
    written: float
    committed: float
    #: It had not started until this time.
    waiting_until: float = -inf
    #: Before and after its end. Both are infinite if it never ended.
    ended: float = inf
    gone: float = inf
    status: str | None = None
    result: object = None
    message: str = ""
    fingerprint: str | None = None
    runs: list = field(default_factory=list)
    attempts: list = field(default_factory=list)
    cancels: list = field(default_factory=list)
    next: Life | None = None
    #: The replacements that may have reached it, and whether that is certain.
    updates: dict = field(default_factory=dict)
    #: The conditions that it may have from the jobs that it superseded.
    inherited: set = field(default_factory=set)
    #: The lives with its key that may have been running and cancelled when it was enqueued.
    predecessors: list = field(default_factory=list)
    #: The predecessor that has done its work, and whose outcome it shares without running.
    done_by: int | None = None
    #: Whether it was cancelled while an expiry would have applied.
    retry_may_expire: bool = False

    def setters(self, option):
        """Return the enqueues whose option may be in force in the end.

        There are several only if calls overlapped with each other, or with the job's start or end.
        """
        found = [one for one in self.updates if getattr(one, option) is not None]
        certain = [one for one in found if self.updates[one]]
        return [
            one
            for one in (self.creator, *found)
            if not any(self._is_before(one, other) for other in certain)
        ]

    def _is_before(self, one, other):
        if self.creator in (one, other):
            return other is not self.creator
        # Each keeps the row locked from its call until its commit.
        is_same = one.request == other.request
        return (
            one.position < other.position
            if is_same
            else one.returned < other.began or one.commits_before(other)
        )

    @property
    def earliest_due(self):
        return min(one.began + (one.delay or 0) for one in self.setters("delay"))

    @property
    def deadlines(self):
        """Times before and after its expiry, which counts from its latest time."""
        return [
            moment + (timing.delay or 0) + (one.expires or inf)
            for one in self.setters("expires")
            for timing in self.setters("delay")
            for moment in (timing.began, timing.returned)
        ]

    @property
    def has_expiry(self):
        return min(self.deadlines) < inf

    @property
    def started(self):
        """After the first call of its handler."""
        return self.runs[0].started if self.runs else inf

    @property
    def holds_key_until(self):
        """Before it ended or expired. Maintenance cancels an expired job only later."""
        if self.retry_may_expire:
            return min(self.ended, max(self.runs[-1].owned_until, min(self.deadlines)))
        return self.ended if self.runs else min(self.ended, *self.deadlines)

    def may_be_stopping(self, enqueue):
        """Return whether it may have been running, and asked to stop, during a call."""
        is_asked = any(one.was_running and one.began < enqueue.returned for one in self.cancels)
        return is_asked and self.gone > enqueue.began

    def is_stopping(self, enqueue):
        """Return whether that was certainly so throughout the call."""
        is_asked = any(one.was_running and one.at < enqueue.began for one in self.cancels)
        return is_asked and self.ended > enqueue.returned

    @property
    def may_be_spare(self):
        """Whether it may have been the successor of a job that has done its work."""
        return any(old.has_returned for old in self.predecessors)

    @property
    def may_have_ended_first(self):
        """Whether it may have been a successor that ended while its predecessor was running."""
        return not self.runs and any(self.ended < old.gone for old in self.predecessors)

    @property
    def has_returned(self):
        """Whether its last handler returned, whatever was recorded."""
        return bool(self.runs) and self.runs[-1].ending == "return"

    @property
    def has_failed(self):
        return self.status in {"dead", "cancelled"}

    @property
    def is_superseded(self):
        """Whether its dependents went to a successor, even if its last attempt succeeded."""
        has_completed = self.status == "completed" and self.fingerprint == "unneeded"
        return has_completed or self.message.startswith("Superseded by")

    @property
    def is_unneeded(self):
        """Whether it was cancelled in a way that is no failure."""
        # A manual cancellation that comes just too late replaces the message.
        if self.cancels and self.fingerprint == "unneeded":
            return True
        endings = ("nothing failed.", "was not needed.", "took its key.")
        return self.is_superseded or self.message.endswith(endings)

    @property
    def holds_group_until(self):
        """From its commit until this time, it held up its group."""
        creator = self.creator
        is_delayed = creator.delay or creator.kind.uniqueness == "debounce"
        has_parents = creator.wants or self.inherited or self.predecessors
        if is_delayed or has_parents or (creator.expires and not self.runs):
            return -inf
        changes = [one for one in self.updates if one.delay or (one.expires and not self.runs)]
        return min([self.ended, *(one.closing for one in changes)])

    def precedes(self, enqueue):
        """Return whether the job was visible to the transaction of a call when the call began."""
        if self.generation == 0 and self.creator.request == enqueue.request:
            return self.written <= enqueue.began and self.creator.call != enqueue.call
        return self.committed < enqueue.began

    def __str__(self):
        return f"job {self.job}" + (f" generation {self.generation}" if self.generation else "")


class History:
    """The enqueues, jobs and runs of one scenario.

    Attributes:
        calls: all enqueues, including those that failed or were rolled back.
        enqueues: the committed ones.
        jobs: the lives of each job that a committed enqueue has created, by id.
        backdated: when each job became old enough for retention, by id.
    """

    def __init__(self, lines):
        self.lines = lines
        self._events = defaultdict(list)
        for line in lines:
            self._events[line["event"]].append(SimpleNamespace(**line))
        self.cap = next((line.cap for line in self.events("cap")), None)
        self.backdated = {line.job: line.at for line in reversed(self.events("backdate"))}
        self.calls = [self._enqueue(*pair) for pair in enumerate(self.events("enqueue"))]
        replacing = {(one.call, one.identity) for one in self.calls if one.replace}
        for one in self.calls:
            one.call_replaces = (one.call, one.identity) in replacing and not one.wants
        self.by_label = {enqueue.label: enqueue for enqueue in self.calls}
        self.enqueues = [enqueue for enqueue in self.calls if enqueue.is_committed]
        self.runs = [self._run(line) for line in self.events("start")]
        self.jobs = {one.job: self._lives(one) for one in self.enqueues if one.created}
        self.lives = [life for lives in self.jobs.values() for life in lives]
        for life in self.lives:
            life.predecessors = [
                old
                for old in self.lives_with_key(life.creator)
                if old.job < life.job and old.may_be_stopping(life.creator)
            ]
        for life in sorted(self.lives, key=lambda one: one.job):
            life.inherited = self._inherited(life.creator)

    def events(self, event, **values):
        """Return the lines of an event that have some values."""
        lines = self._events[event]
        return [line for line in lines if values.items() <= vars(line).items()]

    def lives_with_key(self, enqueue):
        """Return the lives of all jobs that have the key of an enqueue."""
        key = enqueue.identity
        return [life for life in self.lives if key and life.creator.identity == key]

    def enqueues_with_key(self, enqueue):
        """Return all committed enqueues that have the key of an enqueue."""
        return [one for one in self.enqueues if one.identity and one.identity == enqueue.identity]

    def may_be_doomed(self, life, moment):
        """Return whether an enqueue may have taken a job's key by then, because of its parents."""
        is_cancelled = life.status == "cancelled" and not life.runs
        return is_cancelled and self._may_need_a_failed_job(life, moment, {life.job})

    def _may_need_a_failed_job(self, life, moment, seen):
        # The ledger doesn't say which parents a job has inherited.
        if "after" in life.inherited:
            return True
        parents = life.creator.parents if life.creator.wants == "after" else []
        needed = [one for one in self.enqueues if one.job in parents or one.batch in parents]
        jobs = {one.job for one in needed} & self.jobs.keys()
        # A batch waits for a member's unfinished duplicate, whose id the ledger doesn't have.
        jobs |= {
            old.job
            for member in needed
            if member.job is None
            for old in self.lives_with_key(member)
            if old.began < member.returned and old.gone > member.began
        }
        # A job that supersedes another takes over its dependents.
        replaced = [one for job in jobs for one in self.jobs[job] if one.is_superseded]
        jobs |= {new.job for old in replaced for new in self.lives_with_key(old.creator)}
        return any(
            (parent.has_failed and parent.ended < moment)
            or any(cancel.began < moment for cancel in parent.cancels)
            # A parent that retention has deleted counts as failed.
            or self.backdated.get(job, inf) < moment
            or self._may_need_a_failed_job(parent, moment, seen | jobs)
            for job in jobs - seen
            for parent in self.jobs[job]
        )

    def group_of(self, life):
        """Return the group of a job, or None if new arguments may have moved it to another."""
        changes = [one for one in self.enqueues_with_key(life.creator) if one.overwrites]
        groups = {one.group_key for one in [life.creator, *changes]}
        return groups.pop() if len(groups) == 1 else None

    def members(self, batch):
        """Return the enqueues that created the members of a batch."""
        return [one for one in self.enqueues if one.batch == batch and one.created]

    def _enqueue(self, position, line):
        fields = {k: v for k, v in vars(line).items() if k not in {"event", "tenant", "at"}}
        fields["kind"] = Kind(**line.kind)
        enqueue = Enqueue(**fields, returned=line.at, closing=line.at, position=position)
        # A handler can be killed between its commit and the line about it.
        enqueue.is_committed = enqueue.created and bool(self.events("finished", job=enqueue.job))
        for close in self.events("close", request=line.request):
            enqueue.closing, enqueue.closed = close.began, close.at
            enqueue.is_committed = close.committed
        return enqueue

    def _run(self, start):
        same = {"job": start.job, "claim": start.claim}
        end = next(iter(self.events("end", **same)), None)
        attempts = self.events("attempt", **same)
        # A worker that was signaled can lose its jobs while their handlers still run.
        bounds = [line.at for line in self.events("signal", worker=start.worker)]
        if any(
            one.outcome == "lost" and one.ended_at < min(bounds, default=inf) for one in attempts
        ):
            bounds.append(-inf)
        claims = [line.claimed_at for line in attempts or self.events("finished", **same)]
        return Run(
            **same,
            kind=start.kind,
            label=start.label,
            account=start.account,
            claimed=min(filter(None, claims), default=-inf),
            started=start.at,
            owned_until=min([end.at if end else inf, *bounds]),
            ending=end and end.ending,
            parents=next((line.parents for line in self.events("parents", **same)), None),
        )

    def _lives(self, creator):
        job = creator.job
        times = [(creator.began, creator.closing, creator.returned, creator.closed)]
        times += [
            (one.began, one.began, one.at, one.at) for one in self.events("redrive", job=job)
        ]
        lives = [
            Life(
                job=job,
                generation=generation,
                creator=creator,
                began=began,
                committing=committing,
                written=written,
                committed=committed,
            )
            for generation, (began, committing, written, committed) in enumerate(times)
        ]
        for life, following in zip(lives, [*lives[1:], None], strict=True):
            life.next = following
            self._fill(life)
        return lives

    def _fill(self, life):
        same = {"job": life.job, "generation": life.generation}
        since = life.began if life.generation else -inf
        until = life.next.began if life.next else inf
        life.attempts = self.events("attempt", **same)
        life.cancels = [
            one for one in self.events("cancel", job=life.job) if since < one.at < until
        ]
        life.runs = [
            run
            for run in self.runs
            if run.job == life.job
            and since <= (run.claimed if run.claimed > -inf else run.started) < until
        ]
        if life.next:
            # A dependent can be cancelled and redriven before the scenario has seen its end.
            life.status, life.ended, life.gone = "cancelled", -inf, life.next.committed
        for line in self.events("finished", **same):
            life.status, life.result, life.gone = line.status, line.result, line.at
            life.message, life.fingerprint = line.message or "", line.fingerprint
            if line.end_reason == "unneeded" and line.fingerprint != "unneeded":
                life.done_by = line.cause
            life.ended = max([line.ended_at, *(run.owned_until for run in life.runs)])
        # A job that was claimed and never ran may have counted as started, unless it was still
        # waiting when the scenario cancelled it.
        claims = [run.claimed for run in life.runs] + [one.claimed_at for one in life.attempts]
        self._add_replacements(life, min(claims, default=-inf if life.runs else life.ended))
        if not life.has_expiry:
            claims += [one.began for one in life.cancels if not one.was_running]
        life.waiting_until = min(claims, default=-inf)
        if life.runs:
            life.retry_may_expire = life.status == "cancelled" and self._would_start_over(life)

    def _would_start_over(self, life):
        run = life.runs[-1]
        # After a snooze, a worker may have lost the job before its handler noted anything.
        is_unsure = any(
            one.outcome in {"lost", "released"} and one.claim >= run.claim for one in life.attempts
        )
        is_exhausted = bool(self.events("exhausted", job=run.job, claim=run.claim))
        is_retry = run.ending != "snooze" or is_unsure or is_exhausted
        return is_retry and not self.events("stepped", job=run.job)

    def _add_replacements(self, life, unclaimed_until):
        creator, labels = life.creator, {run.label for run in life.runs}
        same_key = self.enqueues_with_key(creator)
        for one in same_key:
            is_in_time = one.returned >= creator.began and one.began < min(life.started, life.gone)
            if one is creator or not (one.replace and is_in_time) or one.outcome == "found":
                continue
            if one.job == life.job or one.label in labels:
                life.updates[one] = not life.next or one.returned < life.next.began
            # A replacement returns only one of several jobs with different parents.
            elif any(other.wants and other.began < one.returned for other in same_key):
                life.updates[one] = (
                    creator.kind.uniqueness != "debounce"
                    and life.generation == 0
                    and life.precedes(one)
                    and one.returned < min(unclaimed_until, *life.deadlines)
                )

    def _inherited(self, creator):
        """Return the conditions of the started jobs that a call may have found unfinished."""
        return {
            wants
            for old in self.lives_with_key(creator)
            if creator.outcome == "added" and old.job < creator.job
            if old.began < creator.returned and old.gone > creator.began
            # A redriven job counts as started if it has steps.
            if old.generation or old.waiting_until < creator.returned
            for wants in (old.creator.wants, *old.inherited)
            if wants
        }


def histories(lines):
    """Return the history of each scenario of a ledger, by its number."""
    by_tenant = defaultdict(list)
    for line in lines:
        by_tenant[line["tenant"]].append(line)
    shared = by_tenant.pop(None, [])
    return {tenant: History(own + shared) for tenant, own in sorted(by_tenant.items())}
