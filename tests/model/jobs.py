"""A real job for each kind of the model."""

from __future__ import annotations

from contextvars import copy_context
from dataclasses import dataclass, field, replace
from datetime import timedelta

from django_pgjobs import Cancel, JobContext, Limit, Snooze, job
from django_pgjobs.definitions.registry import registry
from tests.model.state import BACKOFF, KINDS, LIMIT, MAX_ATTEMPTS

WEEK = timedelta(weeks=1)
API = Limit(
    "api",
    concurrency=LIMIT["concurrency"],
    per_day=LIMIT["per_period"],
    per_tenant=True,
    by="account",
)


@dataclass
class Script:
    """What the next handlers do, and what each has seen, by job id."""

    ending: str = "succeed"
    saves_checkpoint: bool = False
    seen: dict = field(default_factory=dict)
    #: The context variables of each handler, to make a call as if from inside it.
    variables: dict = field(default_factory=dict)


script = Script()


@job(name="hook", queue="hooks")
def hook():
    """Never runs: its queue is paused, and games count its rows."""


def options_of(kind):
    options = {k: v * WEEK if isinstance(v, int) else v for k, v in vars(kind).items() if v}
    del options["cost"]
    if options.pop("is_limited", False):
        options["limits"] = [replace(API, cost=kind.cost)]
    return options


def declare(name, kind, **names):
    def handle(context: JobContext, *, account, amount):
        try:
            parents = {parent.id: str(parent.status) for parent in context.parents}
        except LookupError:
            parents = None
        script.seen[context.id] = {
            "amount": amount,
            "meta": dict(context.meta),
            "parents": parents,
        }
        script.variables[context.id] = copy_context()
        if script.saves_checkpoint:
            context.save_cursor(amount)
        match script.ending:
            case "fail":
                raise ConnectionError
            case "die":
                raise PermissionError
            case "snooze":
                raise Snooze(WEEK)
            case "cancel":
                raise Cancel("Not wanted.")

    handle.__name__ = handle.__qualname__ = name
    return job(
        name=name,
        max_attempts=MAX_ATTEMPTS,
        backoff=BACKOFF * WEEK,
        discard_on=PermissionError,
        on_failure=hook,
        **options_of(kind),
        **names,
    )(handle)


JOBS = {name: declare(name, kind) for name, kind in KINDS.items()}


def deploy(version):
    """Give each kind its name in this version: one more prime than in the version before."""
    registry._definitions = {
        name: one for name, one in registry._definitions.items() if name.rstrip("'") not in KINDS
    }
    for kind, options in KINDS.items():
        *former, name = (kind + "'" * primes for primes in range(version + 1))
        JOBS[kind] = declare(name, options, former_names=former)
