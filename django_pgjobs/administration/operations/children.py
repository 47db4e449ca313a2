"""Cancel workflows together with the jobs that they have enqueued."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain

from ...models import ActiveJob
from ...shards import ask_each, on_shard
from ...store.execute import JobId
from ..access.actors import Actor
from .cancellations import Cancellation, cancel
from .selection import within_reach


def cancel_with_children(actor: Actor, ids: Iterable[int], *, reason: str = "") -> Cancellation:
    """Cancel jobs, and then their unfinished children. Raises as ``cancel`` does."""
    done = cancel(actor, ids, reason=reason)
    named = [*done.cancelled, *done.requested, *done.skipped]
    with on_shard(None):
        found = ask_each(lambda: within_reach(actor, named)).values()
        workflows = [str(pk) for pk in chain(*found)]
        # No index has the link, because every job would pay for it.
        children = ActiveJob.objects.filter(meta__workflows__has_any_keys=workflows)
        # An event reports what has already happened.
        children = children.exclude(job_name__startswith="django_pgjobs.outbox.")

        def cancel_children() -> Cancellation:
            others = children.exclude(pk__in=named).values_list("pk", flat=True)
            return cancel(actor, within_reach(actor, [*map(JobId, others)]), reason=reason)

        return Cancellation.sum([done, *ask_each(cancel_children).values()])
