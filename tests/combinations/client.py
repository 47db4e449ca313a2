"""Send the requests of a plan through the public API, and log what each call returned."""

from __future__ import annotations

from dataclasses import asdict
from datetime import timedelta
from time import time

from django.db import DatabaseError, transaction

import django_pgjobs
from django_pgjobs import Batch, enqueue_batch, enqueue_many, exceptions
from django_pgjobs.models import ActiveJob
from tests import ledger

#: Older revisions have neither ``if_started`` nor ``EnqueuedJob.outcome``.
HAS_IF_STARTED = hasattr(exceptions, "JobAlreadyStarted")
#: Before 0.16, ``unique_key`` had the other name.
KEY_OPTION = "unique_key" if hasattr(django_pgjobs.JobContext, "patched") else "idempotency_key"

CALLBACKS = {"on_success": "after", "on_failure": "after_failed", "always": "after_ended"}


class Client:
    """The requests of one tenant.

    Attributes:
        handles: the committed jobs and batches, which later requests can refer to.
    """

    def __init__(self, tenant, jobs, batches=()):
        self.tenant = tenant
        self.jobs = jobs
        self.handles = list(batches)

    def send(self, request, name, before_commit=lambda: None):
        """Run one request in a transaction."""
        own, committed = [], False
        try:
            with transaction.atomic():
                for number, call in enumerate(request.calls):
                    own += self._call(call, name, f"{name}.{number}", [*self.handles, *own])
                before_commit()
                transaction.set_rollback(not request.commits)
                began = time()
            committed = request.commits
        except _CallFailed:
            began = time()
        except DatabaseError as error:
            ledger.write("error", self.tenant, request=name, error=_describe(error))
        ledger.write("close", self.tenant, began=began, request=name, committed=committed)
        if committed:
            self.handles += own

    def _call(self, call, request, name, handles):
        """Make one call, and log a line for each of its jobs; return the new handles."""
        specs = [*call.specs, *(spec for _, spec in call.callbacks)]
        items = [_Item(spec, f"{name}.{number}", handles) for number, spec in enumerate(specs)]
        for item, (argument, _) in zip(items[len(call.specs) :], call.callbacks, strict=True):
            item.callback = argument
        began, error = time(), None
        try:
            made = getattr(self, f"_{call.function}")(items)
        except (exceptions.EnqueueError, DatabaseError) as raised:
            error = _describe(raised)
        for item in items:
            where = {"request": request, "call": name, "function": call.function}
            ledger.write(
                "enqueue", self.tenant, began=began, error=error, **where, **item.fields()
            )
        if error:
            raise _CallFailed
        return made

    def _using(self, item):
        return self.jobs[item.spec.kind.name].using(tenant=self.tenant, **item.options)

    def _prepare(self, item):
        return self._using(item).prepare(**item.arguments())

    def _enqueue(self, items):
        (item,) = items
        return [item.note(self._using(item).enqueue(**item.arguments()))]

    def _enqueue_many(self, items):
        enqueued = enqueue_many([self._prepare(item) for item in items])
        return [item.note(handle) for item, handle in zip(items, enqueued, strict=True)]

    def _enqueue_batch(self, items):
        batch = enqueue_batch(
            [self._prepare(item) for item in items if not item.callback],
            **{item.callback: self._prepare(item) for item in items if item.callback},
        )
        rows = ActiveJob.objects.filter(
            tenant_id=self.tenant, payload__label__in=[item.label for item in items]
        )
        # A replacement can also give its label to older jobs, so a member wins, and then the
        # newest row. A member's id may have been reserved before such a job got its own.
        ordered = sorted(rows, key=lambda row: (row.batch_id == batch.id, row.id))
        by_label = {row.payload["label"]: row for row in ordered}
        for item in items:
            item.note_in_batch(batch, by_label.get(item.label))
        return [batch]


class _Item:
    """One job of a call: its spec with the picks resolved, and what the call returned for it."""

    def __init__(self, spec, label, handles):
        self.spec = spec
        self.label = label
        self.callback = ""
        self.result = {}
        batches = [handle for handle in handles if isinstance(handle, Batch)]
        parents = {pick(handles, n).id: pick(handles, n) for n in spec.parent_picks if handles}
        options = {
            KEY_OPTION: f"key {spec.key}" if spec.has_explicit_key else None,
            "replace": spec.replace,
            "if_started": spec.if_started if HAS_IF_STARTED else None,
            "group": spec.group,
            "delay": spec.delay and timedelta(seconds=spec.delay),
            "expires": spec.expires and timedelta(seconds=spec.expires),
            "priority": spec.priority,
            "max_attempts": spec.max_attempts,
            "batch": None if spec.batch_pick is None else pick(batches, spec.batch_pick),
            spec.wants: list(parents.values()),
        }
        self.options = {name: value for name, value in options.items() if value}

    def arguments(self):
        spec = self.spec
        return {
            "label": self.label,
            "key": spec.key,
            "account": spec.account,
            "endings": list(spec.endings),
            "hold": spec.hold,
            "spawns": spec.spawns,
            "reads_parents": bool(self.callback or spec.wants),
        }

    def note(self, handle):
        outcome = str(handle.outcome) if HAS_IF_STARTED else None
        self.result = {"job": handle.id, "created": handle.created, "outcome": outcome}
        return handle

    def note_in_batch(self, batch, row):
        """Infer the result from the row with its label. A member that was found has none."""
        created = row is not None and (bool(self.callback) or row.batch_id == batch.id)
        self.result = {"job": row and row.id, "created": created}
        if self.callback:
            self.options[CALLBACKS[self.callback]] = [batch]
        else:
            self.options["batch"] = batch

    def fields(self):
        spec, options = self.spec, self.options
        wants = next((name for name in CALLBACKS.values() if name in options), "")
        return {
            "label": self.label,
            "kind": asdict(spec.kind),
            "key": spec.key,
            "account": spec.account,
            "has_explicit_key": spec.has_explicit_key,
            "replace": spec.replace,
            "if_started": options.get("if_started"),
            "group": spec.group,
            "delay": spec.delay,
            "expires": spec.expires,
            "priority": spec.priority,
            "max_attempts": spec.max_attempts,
            "batch": options["batch"].id if "batch" in options else None,
            "is_callback": bool(self.callback),
            "wants": wants,
            "parents": [parent.id for parent in options.get(wants, ())],
            **self.result,
        }


class _CallFailed(Exception):
    """Rolls back a request whose error is in the ledger already."""


def pick(values, number):
    """Return the value at a distance from the end of a list, or None if the list is empty."""
    return values[-1 - number % len(values)] if values else None


def _describe(error):
    return f"{type(error).__name__}: {str(error).splitlines()[0]}"
