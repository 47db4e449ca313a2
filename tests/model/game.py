"""Make the same calls on the model and on the package, and compare the two after each.

A call is a method of ``Game`` and its keyword arguments, as plain data, so that a game can be
printed, shortened and replayed. Calls refer to jobs and batches by their names in the model.
"""

from __future__ import annotations

from collections import Counter
from copy import deepcopy
from dataclasses import asdict

from django.utils import timezone

from django_pgjobs import Batch, enqueue_batch, enqueue_many, operations
from django_pgjobs.exceptions import EnqueueError, InvalidOption
from django_pgjobs.testing import advance, run_jobs
from tests.model import previews
from tests.model.actions import OperatedQueue
from tests.model.cases import agree
from tests.model.jobs import JOBS, WEEK, deploy, script
from tests.model.product import Product
from tests.model.state import KINDS, LIMIT, Refused, Request

CALLBACKS = {"on_success": "after", "on_failure": "after_failed", "always": "after_ended"}
_PROGRESS = ("unfinished", "completed", "dead", "cancelled")


class Game:
    def __init__(self):
        self.model = OperatedQueue()
        self.product = Product()
        #: The id of each job and batch, by name.
        self.ids = {}
        #: How each running job's attempt is going to end.
        self.endings = {}
        #: How often each kind of result has occurred.
        self.events = Counter()
        self.renames = 0
        #: The costs of the jobs that the package has started, by week, tenant and account.
        self.spent = Counter()

    def close(self):
        self.product.close()
        if self.renames:
            deploy(0)

    def play(self, call, arguments):
        getattr(self, call)(**arguments)
        self._compare()

    # Producers

    def enqueue(self, **request):
        def call():
            job, arguments = self._using(request)
            return [job.enqueue(**arguments)]

        self._enqueue([request], call)

    def enqueue_many(self, requests):
        self._enqueue(requests, lambda: enqueue_many([self._prepare(one) for one in requests]))

    def enqueue_later(self, weeks, requests):
        """Enqueue before maintenance has noticed that time has passed."""
        self.advance(weeks)
        if len(requests) == 1:
            self.enqueue(**requests[0])
        else:
            self.enqueue_many(requests)

    def enqueue_from(self, job, **request):
        """Have a running job enqueue a job with its own key."""
        own = self.model.jobs[job]
        copied = ("kind", "account", "tenant", "unique_key")
        request |= {option: getattr(own, option) for option in copied}
        declared, arguments = self._using(request)
        self._compare_handles(
            [self.model.enqueue_from(own, Request(**request))],
            [script.variables[own.id].run(declared.enqueue, **arguments)],
        )

    def rename(self):
        """Rename every kind of job with ``former_names``, which changes nothing in the model."""
        self.renames += 1
        deploy(self.renames)
        self.product.restart()

    def enqueue_batch(self, name, requests, **callbacks):
        _, batch = self._both(
            lambda: self.model.enqueue_batch(
                name,
                [Request(**one) for one in requests],
                {CALLBACKS[key]: Request(**one) for key, one in callbacks.items()},
            ),
            lambda: enqueue_batch(
                [self._prepare(one) for one in requests],
                **{key: self._prepare(one) for key, one in callbacks.items()},
            ),
        )
        if batch:
            self.ids[name] = batch.id

    def clone(self, job, amount):
        original = self.model.jobs[job]
        copied = ["kind", "account", "tenant", "queue", "priority", "tags", "meta"]
        copied += [] if original.declared.group_by else ["group"]
        request = {option: getattr(original, option) for option in copied} | {"amount": amount}
        arguments = {"account": original.account, "amount": amount}
        if not original.is_deleted and not original.is_erased:
            self._enqueue([request], lambda: [operations.clone(original.id, arguments)])

    def _enqueue(self, requests, call):
        expected, handles = self._both(
            lambda: [self.model.enqueue(Request(**one)) for one in requests], call
        )
        self._compare_handles(expected or [], handles or [])

    def _compare_handles(self, expected, handles):
        for (outcome, jobs), handle in zip(expected, handles, strict=True):
            agree("the outcome", outcome, handle.outcome)
            if handle.created:
                jobs[0].id = self.ids[jobs[0].name] = handle.id
            self._one_of("the job returned", jobs, handle.id)
            self.events[f"enqueue {outcome}"] += 1

    def _both(self, on_model, on_product):
        """Return the results of a call that is either refused or applied as a whole."""
        before = deepcopy(self.model)
        expected = actual = refusal = error = None
        try:
            expected = on_model()
        except Refused as raised:
            self.model, refusal = before, str(raised)
            self.events[f"enqueue {refusal}"] += 1
        try:
            actual = on_product()
        except (EnqueueError, InvalidOption) as raised:
            error = raised
        # A call with several mistakes may report any of them.
        if bool(refusal) != bool(error):
            agree("the error", refusal, error)
        return expected, actual

    def _using(self, request):
        options = dict(request)
        job = JOBS[options.pop("kind")]
        arguments = {"account": options.pop("account", 1), "amount": options.pop("amount")}
        for option, value in options.items():
            if option in {"delay", "expires"}:
                options[option] = value * WEEK
            elif option == "at":
                options[option] = timezone.now() + (value - self.model.now) * WEEK
            elif option == "batch":
                options[option] = self._handle(value)
            elif option in CALLBACKS.values():
                options[option] = [self._handle(parent) for parent in value]
        if "unique_key" in options and not hasattr(job.options, "unique_key"):
            options["idempotency_key"] = options.pop("unique_key")
        return job.using(**options), arguments

    def _prepare(self, request):
        job, arguments = self._using(request)
        return job.prepare(**arguments)

    def _handle(self, name):
        return Batch(self.ids[name]) if name in self.model.batches else self.ids[name]

    # Workers and time

    def start(self, ending, saves_checkpoint=False):
        """Have a worker start any job, which keeps running until ``finish``."""
        script.ending, script.saves_checkpoint = ending, saves_checkpoint
        started = self.product.start()
        self._notice_superseded()
        return self._start_on_model(started)

    def _start_on_model(self, job_id):
        self._add_up_cost(job_id)
        job = self._one_of("the job started", self.model.startable(), job_id)
        self._count_overrides(job)
        if job:
            seen = script.seen.pop(job.id)
            agree(
                "the handler's input", (job.amount, job.meta or {}), (seen["amount"], seen["meta"])
            )
            if not job.has_run:
                parents = seen["parents"] and self._by_name(seen["parents"])
                agree("context.parents", self.model.parent_statuses(job), parents)
            self.model.start(job, saves_checkpoint=script.saves_checkpoint)
            self.endings[job.name] = script.ending
        return job

    def _add_up_cost(self, job_id):
        """The costs that start in a period stay within the rate, whatever the model predicts."""
        job = self.model.jobs.get(self._name(job_id))
        if job is None or not job.declared.is_limited:
            return
        rate = self.model.allowed("per_period", job)
        period = self.model.now, job.tenant, job.account
        # A job that costs more than the whole rate may start, but nothing beside it.
        self.spent[period] += min(job.declared.cost, rate)
        agree("the cost beyond the rate", 0, max(0, self.spent[period] - rate))

    def _notice_superseded(self):
        """A superseded debounced job is cancelled when a worker reaches it, whenever that is."""
        if outdated := [job for job in self.model.unfinished() if self.model.successor(job)]:
            self.product.settle()
            rows = self.product.read_jobs()
            for job in outdated:
                if self.model.is_ready(job) and rows[job.id]["status"] == "cancelled":
                    self.model.hand_over(job)
            self.model.settle()

    def finish(self, job):
        ending = self.endings.pop(job)
        self.product.finish(self.ids[job], crashes=ending == "crash")
        self.model.finish(ended := self.model.jobs[job], ending)
        self.events[f"attempt {ending}"] += 1
        if any(other.predecessor == job for other in self.model.unfinished()):
            key = "unique_key" if ended.unique_key else "unique_by"
            key = "unique_for" if ended.declared.unique_for else key
            self.events.update([f"restart with {key}, {ended.status}", f"restart, {ending}"])
        if ended.status == "completed" and (ended.is_asked_to_stop or ended.superseded_by):
            self.events["completed after a " + ("replace" if ended.is_unneeded else "cancel")] += 1

    def run(self, **options):
        if job := self.start(**options):
            self.finish(job.name)

    def run_jobs(self, ending):
        script.ending, script.saves_checkpoint = ending, False
        for run in run_jobs(raise_errors=False):
            job = self._start_on_model(run.id)
            self.model.finish(job, self.endings.pop(job.name))
            self.model.settle()
        agree("the jobs left by run_jobs()", [], [job.name for job in self.model.startable()])

    def advance(self, weeks):
        advance(weeks * WEEK)
        self.model.now += weeks

    def apply_retention(self, weeks, drops_partitions=False):
        self.product.apply_retention(weeks, drops_partitions=drops_partitions)
        self.model.apply_retention(weeks)

    # Operators

    def act(self, action, jobs, **options):
        """Apply an action to some jobs by id."""
        chosen = sorted((self.model.jobs[name] for name in jobs), key=lambda job: job.id)
        ids = [job.id for job in chosen]
        is_single_redrive = action == "redrive" and len(ids) == 1
        is_advised = is_single_redrive and previews.is_redrive_advised(*ids)
        result = getattr(operations, action)(ids, **previews.as_keywords(options))
        lists = self._read_result(asdict(result))
        agree(f"the result of {action}", self._act_on_model(action, chosen, options), lists)
        if is_single_redrive:
            is_useful = bool(result.redriven) and not self.model.is_doomed(*chosen)
            agree("pgjobs_why's advice", is_useful, is_advised)

    def act_on_matching(self, action, matching, through, **options):
        """Apply an action to the jobs that match a filter, after previewing it."""
        chosen = [
            job
            for job in self.model.existing()
            if ("status" in matching or job.is_unfinished)
            and all(getattr(job, key) == value for key, value in matching.items())
        ]
        if "batch" in matching:
            matching = matching | {"batch": self.ids[matching["batch"]]}
        expected = self._act_on_model(action, chosen, options)
        results = [expected[job.name] for job in chosen]
        getattr(previews, f"act_through_{through}")(action, matching, options, results)

    def _act_on_model(self, action, jobs, options):
        if action == "redrive":
            result = self.model.redrive(jobs)
        elif action == "cancel":
            result = self.model.cancel_all(jobs)
        else:
            result = {job.name: getattr(self.model, action)(job, **options) for job in jobs}
        self.events.update(f"{action} {one}" for one in result.values())
        return result

    def _read_result(self, lists):
        if "refused" in lists:
            lists["refused"] = [job_id for job_id, _ in lists["refused"]]
        return self._by_name({job_id: name for name, ids in lists.items() for job_id in ids})

    def force_stop(self, job):
        agree("force_stop()", job in self.endings, operations.force_stop(self.ids[job]))
        if self.endings.pop(job, None):
            self.model.cancel_all([self.model.jobs[job]])
            self.model.finish(self.model.jobs[job], "cancel")
            # The handler's outcome arrives late, and must be ignored.
            self.product.finish(self.ids[job], crashes=False)

    def erase(self, tag):
        operations.erase(operations.Person(tag=tag))
        for job in self.model.existing():
            if tag in job.tags:
                self.model.erase(job)

    def pause(self, name):
        action = operations.pause_job if name in KINDS else operations.pause
        agree("pause()", name not in self.model.paused, action(name))
        self.model.paused.add(name)

    def resume(self, name):
        action = operations.resume_job if name in KINDS else operations.resume
        agree("resume()", name in self.model.paused, action(name))
        self.model.paused.discard(name)

    def change_limit(self, number, value, **scope):
        operations.change_limit("api", **scope, **{number: value})
        self.model.overrides[number, scope.get("tenant"), scope.get("key")] = value

    def _count_overrides(self, started):
        """Note when an override has decided a claim, to show that the games get that far."""
        for job in [started] if started else self.model.unfinished():
            if job.declared.is_limited and self.model.is_ready(job):
                usage = self.model.usage(job)
                fits_declared = all(
                    usage[number] + min(job.declared.cost, declared) <= declared
                    for number, declared in LIMIT.items()
                )
                if fits_declared != self.model.has_permit(job):
                    self.events["override admitted" if started else "override blocked"] += 1

    # Comparison

    def _compare(self):
        rows, hooked = self._settle_and_end_hooks()
        agree("the jobs that exist", {job.name for job in self.model.existing()}, set(rows))
        for job in self.model.existing():
            self._compare_job(job, rows[job.name])
        agree("the on_failure hooks", *hooked)
        for name, batch in self.model.batches.items():
            if not batch.is_deleted:
                progress = self._handle(name).progress()
                counts = +Counter({key: getattr(progress, key) for key in _PROGRESS})
                agree(
                    "a batch's progress",
                    {name: Counter(self.model.progress(name))},
                    {name: counts},
                )

    def _settle_and_end_hooks(self):
        """Return the package's rows, and the hooks that the model and the package enqueued."""
        expected, actual = Counter(), Counter()
        while True:
            self.model.settle()
            self.product.settle()
            rows = self.product.read_jobs()
            hooks = [job_id for job_id, row in rows.items() if row["kind"] == "hook"]
            rows = {job_id: row for job_id, row in rows.items() if job_id not in hooks}
            self._learn_ids(rows)
            rows = self._by_name(rows)
            gates = {f"job {hook}" for hook in hooks}
            held = {name for name, row in rows.items() if row["gate"] in gates}
            due = {job.name for job in self.model.unfinished() if self.model.awaits_hook(job)}
            # A successor that another parent has doomed may be cancelled before or after the hook.
            agree("the successors that wait for a hook", due, due & held)
            self.events.update("restart after a hook" for _ in due)
            expected.update(self.model.hooks)
            actual.update(self.product.take_hooks(hooks))
            self.model.hooks.clear()
            if not held:
                return rows, (dict(expected), self._by_name(actual))

    def _compare_job(self, job, row):
        # A job with a paused name gets its group's turn when a worker happens to reach it.
        job.has_turn |= row["gate"].startswith("job-pause ")
        if row["status"] in {"pending", "scheduled", "blocked", "failed", "retryable"}:
            row["status"] = "waiting"
        expected = {
            key: getattr(job, key) for key in ("status", "kind", "queue", "tenant", "priority")
        }
        expected["amount"] = None if job.is_erased else job.amount
        if job.status == "waiting":
            expected |= {"due_in": max(0, job.due_at - self.model.now), "attempts": job.attempts}
            if not job.has_run:
                expected["expires_in"] = job.expires_at and job.expires_at - self.model.now
        for key, value in expected.items():
            agree(f"a job's {key}", {job.name: value}, {job.name: row[key]})

    def _learn_ids(self, rows):
        """Recognize a new batch's jobs by their amounts: ``enqueue_batch()`` returns no ids."""
        for job_id in sorted(rows.keys() - self.ids.values()):
            for job in self.model.jobs.values():
                if job.name not in self.ids and job.amount == rows[job_id]["amount"]:
                    job.id = self.ids[job.name] = job_id
                    break

    def _name(self, job_id):
        return next((name for name, one in self.ids.items() if one == job_id), "unknown")

    def _by_name(self, by_id):
        return {self._name(job_id): value for job_id, value in by_id.items()}

    def _one_of(self, subject, jobs, job_id):
        """Return the job that the package has chosen, where the model allows any of several."""
        chosen = next((job for job in jobs if job.id == job_id), None)
        if chosen is None:
            agree(subject, [job.name for job in jobs], [self._name(job_id)] if job_id else [])
        return chosen
