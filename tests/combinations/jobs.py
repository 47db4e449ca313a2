"""Declare the jobs of a seed. Their handlers do what their arguments say, and log it."""

from __future__ import annotations

import os
from contextlib import suppress
from datetime import timedelta
from time import sleep

from django.db import connection

import django_pgjobs
from django_pgjobs import Cancel, JobContext, Limit, Snooze, job
from tests import ledger
from tests.combinations.client import Client
from tests.combinations.plan import (
    DEBOUNCE,
    EXHAUSTED_FOR,
    LIMITS,
    SEED,
    SPAWNED,
    WORKER,
    Call,
    Request,
    Spec,
    draw_kinds,
)
from tests.reports.observer import note_cancellation

UNIQUENESS = {
    "": {},
    "unique": {"unique_by": "key"},
    "unique_for": {"unique_by": "key", "unique_for": timedelta(hours=1)},
    "debounce": {"unique_by": "key", "debounce": timedelta(seconds=DEBOUNCE)},
}

ERRORS = {
    "fail": ConnectionError,
    "discard": PermissionError,
    "cancel": Cancel,
    "snooze": lambda: Snooze(timedelta(seconds=0.2)),
}


def release(tenant, *, forever=False):
    """Let the handlers of a tenant that are holding now continue, or all future ones too."""
    ledger.append(_mark(f"{'open' if forever else 'releases'} {tenant}"), ".")


def _count(mark):
    with suppress(FileNotFoundError):
        return _mark(mark).stat().st_size
    return 0


def _hold(context, on_cancel):
    """Wait for the next release; return whether a cancellation came first."""
    releases, forever = f"releases {context.tenant_id}", f"open {context.tenant_id}"
    seen = _count(releases)
    while _count(releases) == seen and not _count(forever):
        if on_cancel != "ignore" and context.is_cancelled:
            _note("told", context)
            note_cancellation(context)
            return True
        sleep(0.02)
    return False


def _mark(name):
    return ledger.folder() / "marks" / name


def _note(event, context, **fields):
    ledger.write(event, context.tenant_id, job=context.id, claim=context.claims, **fields)


def _write(context, text):
    if hasattr(context, "write"):
        context.write(text)


def _start(context):
    _write(context, "start ")
    arguments = context.arguments
    _note(
        "start",
        context,
        kind=context.name,
        label=arguments["label"],
        account=arguments.get("account"),
        worker=os.environ[WORKER],
    )


def _note_parents(context):
    try:
        parents = [[parent.id, parent.status, parent.result] for parent in context.parents]
    except LookupError:
        parents = []
    _note("parents", context, parents=parents)


def _spawn(context):
    call = Call("enqueue", (Spec(SPAWNED, batch_pick=0),))
    client = Client(context.tenant_id, JOBS, batches=[context.batch])
    client.send(Request((call,)), name=f"job{context.id}/{context.claims}")


def _add_effect(context):
    _write(context, "effect ")
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO effects VALUES (%s, %s)", [context.tenant_id, context.id])


def _work(context):
    """Do the work of one job; return the error to end it with, or None."""
    arguments = context.arguments
    calls = ledger.append(_mark(f"calls {context.id}"), ".")
    endings = arguments["endings"]
    ending = endings[calls - 1] if calls <= len(endings) else "return"
    limits = KINDS[context.name].limits
    exhausts = calls == 1 and limits and hasattr(django_pgjobs, "LimitExhausted")
    if exhausts and not endings and context.id % 5 == 0:
        ending = "snooze"
    if arguments["reads_parents"]:
        _note_parents(context)
    if arguments["hold"] and _hold(context, arguments["hold"]):
        ending = arguments["hold"]
    if connection.in_atomic_block:
        _add_effect(context)
    elif arguments["spawns"] and context.batch:
        _spawn(context)
    # Long enough for jobs that wrongly run together to overlap in the ledger.
    sleep(0.01)
    _write(context, f"end {context.claims}")
    _note("end", context, ending=ending)
    if exhausts and ending == "snooze":
        _note("exhausted", context, limit=limits[0])
        return django_pgjobs.LimitExhausted(limits[0], str(EXHAUSTED_FOR))
    return ERRORS[ending]() if ending in ERRORS else None


def handle(context, *, label, key, account, endings, hold, spawns, reads_parents):
    _start(context)
    if error := _work(context):
        raise error
    return label


def handle_steps(context, *, label, key, account, endings, hold, spawns, reads_parents):
    _start(context)
    try:
        # All steps precede the failures, so they don't add attempts.
        context.step("effect", lambda: _add_effect(context), atomic=True)
        _note("stepped", context)
        if key % 2:
            context.sleep("sleep", timedelta(seconds=0.1))
        else:
            context.receive("message", timeout=timedelta(seconds=0.1))
    except BaseException as error:
        # Only a suspension is not an Exception.
        _note("end", context, ending="fail" if isinstance(error, Exception) else "snooze")
        if not isinstance(error, Exception):
            _note("suspended", context)
        raise
    if error := _work(context):
        raise error
    return label


def handle_chunk(jobs):
    for context in jobs:
        _start(context)
    for context in jobs:
        if error := _work(context):
            context.end(error)
        else:
            context.complete(context.arguments["label"])


@job(name="hook", max_attempts=20)
def hook(context, *, label):
    _start(context)
    _note_parents(context)
    _note("end", context, ending="return")


def _handler_of(kind):
    if kind.mode == "chunk":
        return handle_chunk
    has_steps = kind.has_steps and not kind.mode and hasattr(JobContext, "step")
    return handle_steps if has_steps else handle


def limit_named(name):
    options = dict(LIMITS[name])
    # The oldest revisions have another name for the option.
    if "concurrency" in options and not hasattr(Limit("any", per_second=1), "concurrency"):
        options["at_a_time"] = options.pop("concurrency")
    return Limit(name, per_tenant=True, **options)


def _declare(kind):
    return job(
        name=kind.name,
        discard_on=PermissionError,
        limits=[limit_named(name) for name in kind.limits],
        group_by="account" if kind.is_grouped else (),
        on_failure=hook if kind.has_hook else None,
        atomic=kind.mode == "atomic",
        chunk=3 if kind.mode == "chunk" else None,
        **UNIQUENESS[kind.uniqueness],
    )(_handler_of(kind))


KINDS = {kind.name: kind for kind in [SPAWNED, *draw_kinds(os.environ[SEED])]}
JOBS = {name: _declare(kind) for name, kind in KINDS.items()}
