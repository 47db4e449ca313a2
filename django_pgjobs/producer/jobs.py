"""Declared jobs, and the functions that enqueue them.

``@job`` returns a ``Job``. Its ``using()`` returns a ``JobRequest``, which is the job with some
options. Both can ``enqueue()`` a job, or ``prepare()`` one for ``enqueue_many`` or
``enqueue_batch``. This module checks the arguments, and enqueueing.py builds and inserts the row.
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import update_wrapper
from typing import (
    TYPE_CHECKING,
    Any,
    Final,
    Generic,
    ParamSpec,
    SupportsIndex,
    Unpack,
    overload,
)

from asgiref.sync import markcoroutinefunction, sync_to_async

from ..adapters.type_variables import TypeVar
from ..arguments.payloads import describe_invalid_arguments
from ..definitions.definition import JobDefinition, is_text
from ..definitions.registry import registry
from ..exceptions import InvalidOption, InvalidPayload
from ..handler.context import JobContext
from ..parsing import plain_label, short_repr
from . import batches, enqueueing, meta, routing, tenants
from .guards.mistakes import sync_only
from .keys import callers, finding
from .options import NO_OPTIONS, EnqueueOptions, EnqueueValues, option_for

if TYPE_CHECKING:
    from ..store.enqueue import NewJob
    from .handles.enqueued import Batch, EnqueuedJob

P = ParamSpec("P")
R_co = TypeVar("R_co", covariant=True, default=Any)
T = TypeVar("T")

MAX_BATCH_NAME_BYTES: Final = 10_000


# Not frozen: that doubles the construction time, and a bulk insert makes thousands.
@dataclass(slots=True)
class PreparedJob:
    """A validated job that ``prepare`` returns, for ``enqueue_many`` or ``enqueue_batch``."""

    row: NewJob
    _names_tenant: bool = field(default=False, repr=False, compare=False)

    def __hash__(self) -> int:
        return hash((self.row.job_name, self.row.tenant_id, self.row.payload))


class JobRequest(Generic[P, R_co]):
    """A declared job with enqueue options, as ``using`` returns it."""

    def __init__(self, definition: JobDefinition, options: EnqueueOptions) -> None:
        if options.idempotency_key is not None and not definition.unique_for:
            raise InvalidOption(
                f"An idempotency_key must outlast its job, so declare {definition.name} with a "
                "period, as in @job(unique_for='7 days'). If the key should be free once the job "
                "has finished, pass it as unique_key."
            )
        self.definition = definition
        self.options = options

    def using(self, /, **options: Unpack[EnqueueValues]) -> JobRequest[P, R_co]:
        """Return a copy with these options; see :class:`EnqueueOptions`.

        Raises:
            InvalidOption: an option is unknown or has an invalid value.
        """
        return JobRequest(self.definition, self.options.changed(**options))

    def prepare(self, /, *args: P.args, **kwargs: P.kwargs) -> PreparedJob:
        """Validate and encode the arguments for ``enqueue_many``, without writing a row.

        Raises:
            InvalidPayload: the arguments don't match the handler, or cannot be stored.
        """
        arguments = self._bind(args, kwargs)
        row = enqueueing.new_job(self.definition, self.options, arguments)
        has_explicit_tenant = (
            self.options.tenant is not None or self.definition.tenant_by is not None
        )
        return PreparedJob(row, has_explicit_tenant)

    # The first overload of each method is for async handlers, whose results are awaited.
    @overload
    def enqueue(
        self: JobRequest[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> EnqueuedJob[T]: ...

    @overload
    def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> EnqueuedJob[R_co]: ...

    @sync_only("aenqueue")
    def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> EnqueuedJob:
        """Enqueue a job in the transaction that is open on its database or shard.

        Workers see the job when that transaction commits. A rollback discards it.

        Raises:
            InvalidPayload: the arguments don't match the handler, or cannot be stored.
                Nothing was written; the transaction is usable.
        """
        arguments = self._bind(args, kwargs)
        return enqueueing.enqueue_one(enqueueing.new_job(self.definition, self.options, arguments))

    @overload
    async def aenqueue(
        self: JobRequest[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> EnqueuedJob[T]: ...

    @overload
    async def aenqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> EnqueuedJob[R_co]: ...

    async def aenqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> EnqueuedJob:
        """Enqueue from async code, in the transaction of the thread that Django's ORM uses."""
        with callers.noting_async_caller(self.definition):
            return await sync_to_async(self.enqueue, thread_sensitive=True)(*args, **kwargs)

    @overload
    def find(self: JobRequest[P, Awaitable[T]], /, **key: Any) -> EnqueuedJob[T] | None: ...

    @overload
    def find(self, /, **key: Any) -> EnqueuedJob[R_co] | None: ...

    @sync_only("afind")
    def find(self, /, **key: Any) -> EnqueuedJob | None:
        """Return the job with these ``unique_by`` arguments or the key from ``using``, or None.

        A finished job is found only during its ``unique_for`` period. If the job has
        ``tenant_by``, pass that argument too.

        Raises:
            InvalidOption: the job has no key.
            InvalidPayload: the arguments are not exactly those of ``unique_by``.
            ShardUnavailable: a shard is down, and no other has the job. Any shard may have it,
                whatever its tenant.
        """
        return finding.find_unique(self.definition, self.options, key)

    @overload
    async def afind(self: JobRequest[P, Awaitable[T]], /, **key: Any) -> EnqueuedJob[T] | None: ...

    @overload
    async def afind(self, /, **key: Any) -> EnqueuedJob[R_co] | None: ...

    async def afind(self, /, **key: Any) -> EnqueuedJob | None:
        """Call ``find`` from async code."""
        job = await sync_to_async(finding.find_unique)(self.definition, self.options, key)
        if job is not None:
            await job._aload_result()  # noqa: SLF001
        return job

    @sync_only("afind_including_dead")
    def find_including_dead(self, /, **key: Any) -> EnqueuedJob | None:
        """Like ``find``, but also return the latest job with the key if that is dead.

        Leave it a message with ``send(…, even_if_dead=True)``. Unless an unfinished job has the
        key, this reads all dead jobs in the history.
        """
        return finding.find_including_dead(self.definition, self.options, key)

    async def afind_including_dead(self, /, **key: Any) -> EnqueuedJob | None:
        """Call ``find_including_dead`` from async code."""
        job = await sync_to_async(self.find_including_dead)(**key)
        if job is not None:
            await job._aload_result()  # noqa: SLF001
        return job

    def _bind(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        try:
            return self.definition.bind(args, kwargs)
        except InvalidPayload as error:
            parameters = self.definition.signature.parameters
            takes_any_keyword = any(
                parameter.kind is parameter.VAR_KEYWORD for parameter in parameters.values()
            )
            if not takes_any_keyword:
                hints = _describe_options([name for name in kwargs if name not in parameters])
                error.args = (" ".join([str(error), *hints]),)
            raise


def _describe_options(names: Sequence[str]) -> Iterator[str]:
    """Yield advice for the unknown arguments that were probably meant as options."""
    options = [option_for(name) for name in names]
    if example := ", ".join(f"{option}=..." for option in options if option):
        yield f"To set options, call using({example}) on the job first."


class Job(JobRequest[P, R_co]):
    """A declared job. Calling it calls the function."""

    def __init__(self, definition: JobDefinition) -> None:
        super().__init__(definition, NO_OPTIONS)
        # Without the function's attributes: one called enqueue or options would hide ours.
        update_wrapper(self, definition.function, updated=())
        if definition.is_async:
            # async_to_sync() and similar wrappers check for this mark.
            markcoroutinefunction(self)

    @property
    def name(self) -> str:
        """The job's name."""
        return self.definition.name

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R_co:
        result: R_co = self.definition.function(*args, **kwargs)
        return result

    def __repr__(self) -> str:
        return f"<Job {self.name}>"

    def __reduce_ex__(self, protocol: SupportsIndex) -> str | tuple[Any, ...]:
        # Pickle by name, like the function whose name the job has taken.
        name = self.definition.function.__qualname__
        bound: object = sys.modules.get(self.__module__)
        for part in name.split("."):
            bound = getattr(bound, part, None)
        return name if bound is self else super().__reduce_ex__(protocol)


class ContextJob(Job[P, R_co]):
    """A declared job whose function takes a JobContext first. Enqueues omit it."""

    # Only for type checkers. At run time the context may also be passed by its name.
    if TYPE_CHECKING:

        def __call__(  # type: ignore[override]
            self, context: JobContext, /, *args: P.args, **kwargs: P.kwargs
        ) -> R_co: ...


@sync_only()
def enqueue(
    name: str, arguments: Mapping[str, Any] | None = None, **options: Unpack[EnqueueValues]
) -> EnqueuedJob:
    """Enqueue the job called ``name``, as its own ``using(**options).enqueue`` would.

    Raises:
        UnknownJob: no job of that name is registered in this process.
        InvalidOption: an option is unknown or has an invalid value.
        InvalidPayload: the arguments don't match the handler, or cannot be stored.
    """
    request: JobRequest[...] = JobRequest(registry.get(name), NO_OPTIONS.changed(**options))
    return request.enqueue(**arguments_by_name(name, arguments))


def enqueue_copy(
    name: str, arguments: Mapping[str, Any], stored: Mapping[str, Any], **options: Any
) -> EnqueuedJob:
    """Like ``enqueue``, for a copy of a job's ``stored`` arguments, which may have been edited."""
    definition = registry.get(name)
    checked = NO_OPTIONS.changed(**options)
    bound = definition.bind_again(arguments_by_name(name, arguments), stored)
    return enqueueing.enqueue_one(enqueueing.new_job(definition, checked, bound))


@sync_only()
def enqueue_many(jobs: Iterable[PreparedJob]) -> list[EnqueuedJob]:
    """Enqueue many jobs in one bulk insert. After an error, none of them is enqueued.

    Args:
        jobs: results of ``prepare``, from any mix of jobs.

    Returns:
        A handle for each job, in the same order.

    Raises:
        TypeError: a job is not a result of ``prepare``. Nothing was written.
    """
    return enqueueing.enqueue_all([_row_to_enqueue(prepared) for prepared in jobs])


@sync_only()
def enqueue_batch(
    jobs: Iterable[PreparedJob],
    *,
    name: str = "",
    on_success: PreparedJob | None = None,
    on_failure: PreparedJob | None = None,
    always: PreparedJob | None = None,
) -> Batch:
    """Enqueue a batch: jobs that other jobs can wait for together. All or none are enqueued.

    ``using(batch=…)`` adds more jobs, either in the same transaction or from a running job of the
    batch (``context.batch``).

    Args:
        jobs: results of ``prepare``; may be empty.
        name: a label for the admin.
        on_success: runs when all have succeeded.
        on_failure: runs when all have finished, if any of them did not succeed.
        always: runs when all have finished.

    Raises:
        TypeError: a job is not a result of ``prepare``. Nothing was written.
        InvalidOption: the name cannot be stored. Nothing was written.
    """
    name = plain_label(name)
    if not isinstance(name, str) or (name and not is_text(name, MAX_BATCH_NAME_BYTES)):
        raise InvalidOption(
            f"The name of a batch must be text of at most {MAX_BATCH_NAME_BYTES:,} bytes without "
            f"NUL, not {short_repr(name)}."
        )
    rows = [_row_to_enqueue(prepared) for prepared in jobs]
    callbacks = [
        (_callback_row(prepared, rows), wants)
        for prepared, wants in ((on_success, "success"), (on_failure, "failure"), (always, "end"))
        if prepared is not None
    ]
    with routing.on_common_shard([*rows, *(row for row, _ in callbacks)]):
        return batches.write_batch(name, rows, callbacks)


def arguments_by_name(name: str, arguments: Mapping[str, Any] | None) -> dict[str, Any]:
    """Return the arguments of the job called ``name`` as a dict, or raise InvalidPayload."""
    if arguments is None:
        return {}
    if isinstance(arguments, Mapping) and all(isinstance(key, str) for key in arguments):
        return dict(arguments)
    raise InvalidPayload(
        f"The arguments of {name} must be a dict with the names of parameters as keys, "
        f"not {describe_invalid_arguments(arguments)}."
    )


def _callback_row(prepared: PreparedJob, members: list[NewJob]) -> NewJob:
    """Return a callback's row. Unless it names its own tenant, it may get that of the members."""
    row = _row_to_enqueue(prepared)
    if prepared._names_tenant:  # noqa: SLF001
        return row
    return tenants.with_members_tenant(members, row)


def _row_to_enqueue(prepared: PreparedJob) -> NewJob:
    """Return a prepared job's row, linked to the workflow that is enqueueing it, if any."""
    if isinstance(prepared, PreparedJob):
        linked = meta.meta_with_lineage(prepared.row.meta)
        return prepared.row if linked == prepared.row.meta else replace(prepared.row, meta=linked)
    raise TypeError(f"Expected the result of my_job.prepare(…), not {short_repr(prepared)}.")
