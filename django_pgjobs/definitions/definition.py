"""JobDefinition: a handler and its validated options.

A *task* is a function that is declared with Celery or ``django.tasks``. Its definition is a
subclass, whose handler calls that function. A Django task's job stores its arguments under
``args`` and ``kwargs``. Members such as ``by_name`` and ``call_signature`` exist for a subclass to
override, and change nothing for an ordinary job.
"""

from __future__ import annotations

import dataclasses
import inspect
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from datetime import timedelta
from typing import TYPE_CHECKING, Any, ClassVar, Final, cast

from ..arguments.builders import by_name_option
from ..arguments.codec import Typed
from ..arguments.inputs import from_person, from_upcast
from ..arguments.objects import message_without_input, rebuild, to_storable
from ..arguments.signatures import (
    check_function,
    check_signature,
    find_context_parameter,
    flatten,
    keyword_parameters,
    positional_parameters,
    read_signature,
)
from ..arguments.task_arguments import PARAMETERS
from ..conf import get_settings
from ..exceptions import InvalidHandler, InvalidPayload
from ..handler.lifecycle import Lifecycle
from ..parsing import convert_durations, make_plain, plain
from ..parsing.suggestions import suggest
from .gates.breakers import Breaker, RetryBudget, normalize_breaker, normalize_budget
from .gates.keys import encoded_arguments, encoded_defaults, named_key, normalize_names
from .gates.limits import Limit, normalize_limits
from .gates.uniqueness import build_key_policy, unique_names
from .pools import THREADS
from .privacy.protection import encrypt_option, encrypt_problems, redact_problems
from .retries import BackoffPolicy, Exceptions, normalize_exceptions
from .tenancy.arguments import tenant_by_problems
from .validation import (
    MAX_NAME_BYTES,
    PRIORITIES,
    chunked_job_signature,
    expiry_problems,
    hook_argument_problems,
    is_text,
    option_problems,
    override_problems,
    priority_problems,
    queue_problems,
)

if TYPE_CHECKING:
    from ..store.job_rows import KeyPolicy

__all__ = [
    "IMPLIED_LIMITS",
    "MAX_NAME_BYTES",
    "PRIORITIES",
    "JobDefinition",
    "Upcaster",
    "expiry_problems",
    "is_text",
    "override_problems",
    "priority_problems",
    "queue_problems",
]


_DURATIONS = ("timeout", "progress_timeout", "unique_for", "debounce", "debounce_at_most")

#: The attribute of a command's handler that says, for each job name, whether its own concurrency
#: limit is only the default. Several jobs can share the handler.
IMPLIED_LIMITS: Final = "pgjobs_implied_limits"

#: Converts the arguments of an older payload version to the current version.
Upcaster = Callable[[dict[str, Any], int], dict[str, Any]]


# eq=False: a definition is the sender of two signals per job, so it is hashed by identity.
# weakref_slot: signals keep weak references to their senders.
@dataclasses.dataclass(frozen=True, slots=True, kw_only=True, eq=False, weakref_slot=True)
class JobDefinition:
    """A job as declared by ``@job``, which documents the options.

    Attributes:
        function: the handler.
        context_parameter: the name of the handler's JobContext parameter, if it has one.
        is_async: whether the handler is a coroutine function.
        signature: the handler's signature, without the context.
        key_policy: how an enqueue treats a duplicate. None returns the unfinished job as it is.

    Raises:
        InvalidHandler: the function or an option is invalid.
    """

    name: str
    function: Callable[..., Any]
    queue: str | None = None
    priority: int = 0
    max_attempts: int | None = None
    timeout: timedelta | None = None
    progress_timeout: timedelta | None = None
    retry_on: Exceptions = ()
    discard_on: Exceptions = ()
    backoff: BackoffPolicy | None = None
    breaker: Breaker | None = None
    retry_budget: RetryBudget | None = None
    limits: Sequence[Limit] = ()
    concurrency: int | None = None
    group_by: str | Sequence[str] = ()
    unique_by: str | Sequence[str] | None = None
    unique_for: timedelta | None = None
    debounce: timedelta | None = None
    debounce_at_most: timedelta | None = None
    on_failure: JobDefinition | None = None
    payload_version: int = 1
    upcast: Upcaster | None = None
    atomic: bool = False
    schema: type[Any] | None = None
    chunk: int | None = None
    keep_logs: str | None = None
    pool: str | None = None
    encrypt: bool | str | Sequence[str] | None = None
    former_names: Sequence[str] = ()
    redact: Sequence[str] = ()
    large_payload: bool = False
    tenant_by: str | None = None
    context_parameter: str | None = dataclasses.field(init=False)
    is_async: bool = dataclasses.field(init=False)
    signature: inspect.Signature = dataclasses.field(init=False)
    #: The schema or else the handler: its annotations describe the arguments.
    receiver: Callable[..., Any] = dataclasses.field(init=False, repr=False)
    _takes_default_timeout: bool = dataclasses.field(init=False, repr=False)
    # The names of the parameters if all can be passed by keyword, and if all can by position.
    _keywords: tuple[str, ...] | None = dataclasses.field(init=False, repr=False)
    _positionals: tuple[str, ...] | None = dataclasses.field(init=False, repr=False)
    # The encoded default of each argument that a key or a limit's cost depends on.
    _defaults: dict[str, Any] = dataclasses.field(init=False, repr=False)
    #: Whether ``unique_by`` was left out, so that the key is built from all arguments.
    has_implied_key: bool = dataclasses.field(init=False, repr=False)

    #: Whether it stands for a Celery task, or for one of Django's. The arguments of both may be as
    #: large as MAX_STORED_PAYLOAD_BYTES even without a storage.
    is_foreign: ClassVar[bool] = False
    is_django_task: ClassVar[bool] = False
    lifecycle: ClassVar[Lifecycle] = Lifecycle()

    def __post_init__(self) -> None:
        # The dataclass is frozen, so each attribute is set through object.__setattr__(). First
        # check the handler and read its signature.
        make_plain(self)
        object.__setattr__(self, "former_names", _plain_names(self.former_names))
        check_function(self.name, self.function)
        object.__setattr__(self, "receiver", self.schema or self.function)
        signature, context_parameter = _enqueue_signature(self)
        check_signature(self.name, signature)
        # Normalize the options. timeout=False means no timeout, not even the default one.
        declares_no_timeout = self.timeout is None and self.progress_timeout is None
        object.__setattr__(self, "_takes_default_timeout", declares_no_timeout)
        if cast(object, self.timeout) is False:
            object.__setattr__(self, "timeout", None)
        _raise_first_problem(self, convert_durations(self, *_DURATIONS))
        if isinstance(self.backoff, int | float | str):
            _raise_first_problem(self, convert_durations(self, "backoff"))
        object.__setattr__(self, "retry_on", normalize_exceptions(self.retry_on))
        object.__setattr__(self, "discard_on", normalize_exceptions(self.discard_on))
        object.__setattr__(self, "breaker", normalize_breaker(self.breaker))
        object.__setattr__(self, "retry_budget", normalize_budget(self.retry_budget))
        object.__setattr__(
            self, "limits", normalize_limits(self.limits, self.concurrency, self.name)
        )
        object.__setattr__(self, "group_by", normalize_names(self.group_by))
        object.__setattr__(self, "encrypt", encrypt_option(self.encrypt))
        object.__setattr__(self, "redact", normalize_names(self.redact))
        needs_key = self.debounce is not None or self.unique_for is not None
        is_implied = self.unique_by is None and needs_key
        object.__setattr__(self, "has_implied_key", is_implied)
        if self.unique_by is not None or is_implied:
            object.__setattr__(self, "unique_by", unique_names(self.unique_by, signature))
        # Validate the normalized options.
        _raise_first_problem(self, option_problems(self))
        object.__setattr__(self, "signature", signature)
        _raise_first_problem(self, redact_problems(self, self.call_signature))
        _raise_first_problem(self, tenant_by_problems(self))
        _raise_first_problem(self, encrypt_problems(self, self.call_signature))
        _raise_first_problem(self, hook_argument_problems(self))
        # Precompute what each enqueue and each attempt needs.
        object.__setattr__(self, "_defaults", self._key_defaults())
        object.__setattr__(self, "_keywords", keyword_parameters(signature))
        object.__setattr__(self, "_positionals", positional_parameters(signature))
        object.__setattr__(self, "context_parameter", context_parameter)
        object.__setattr__(self, "is_async", inspect.iscoroutinefunction(self.function))

    @property
    def names(self) -> tuple[str, ...]:
        """Every name that its jobs may be stored under, the current one first."""
        return (self.name, *self.former_names)

    @property
    def key_policy(self) -> KeyPolicy | None:
        """How an enqueue treats a duplicate. None returns the unfinished job as it is."""
        return build_key_policy(self)

    @property
    def effective_timeout(self) -> timedelta | None:
        """The job's own timeout, or ``PGJOBS["DEFAULT_TIMEOUT"]`` unless it has opted out."""
        return get_settings().default_timeout if self._takes_default_timeout else self.timeout

    @property
    def progress_extends_timeout(self) -> bool:
        """Whether ``effective_timeout`` counts from the job's latest progress."""
        return self._takes_default_timeout

    @property
    def is_command(self) -> bool:
        """Whether ``schedule_command()`` has declared it."""
        return isinstance(getattr(self.function, "pgjobs_command", None), str)

    @property
    def declares_concurrency(self) -> bool:
        """Whether it has a concurrency limit, other than the default of a scheduled command."""
        concurrency_limits = [limit for limit in self.limits if limit.concurrency is not None]
        if self.is_command and vars(self.function).get(IMPLIED_LIMITS, {}).get(self.name):
            # The command's default is the limit that is named after the job.
            return any(limit.name != self.name for limit in concurrency_limits)
        return bool(concurrency_limits)

    @property
    def needs_fresh_process(self) -> bool:
        """Whether this is a scheduled command that gets a child process for each run."""
        return self.is_command and self.pool != THREADS

    @property
    def takes_context(self) -> bool:
        """Whether the handler's first parameter is a JobContext."""
        return self.context_parameter is not None

    @property
    def parameters(self) -> tuple[str, ...] | None:
        """The names of the handler's parameters, or None if it takes ``**kwargs``."""
        parameters = self.signature.parameters.values()
        if any(parameter.kind is inspect.Parameter.VAR_KEYWORD for parameter in parameters):
            return None
        return tuple(parameter.name for parameter in parameters)

    @property
    def call_function(self) -> Callable[..., Any]:
        """The project's function: the handler, or the Django task that it calls."""
        return self.function

    @property
    def call_signature(self) -> inspect.Signature:
        """The signature that has the names of ``by_name``. Only a Django task has its own."""
        return self.signature

    @property
    def task_parameters(self) -> Sequence[str]:
        """The names of a task's positional parameters. A job stores nothing by position."""
        # A Celery task's handler has a function that returns them. For others, list() gives none.
        read_names = getattr(self.function, PARAMETERS, list)
        names: Sequence[str] = read_names()
        return names

    @property
    def key_arguments(self) -> tuple[str, ...]:
        """The names of the stored arguments that keys and costs are built from."""
        return self.stored_names(self._defaults)

    def by_name(self, stored: Mapping[str, Any]) -> dict[str, Any]:
        """Return stored arguments under the names of ``call_signature``, without defaults."""
        return dict(stored)

    def stored_names(self, names: Iterable[str]) -> tuple[str, ...]:
        """Return the keys of the payload that ``by_name`` reads these arguments from."""
        return tuple(names)

    def annotation_source(self, name: str) -> Callable[..., Any]:
        """Return the function or schema that has the annotation of an argument."""
        return self.receiver

    def from_person(self, entered: Mapping[str, Any], stored: Mapping[str, Any]) -> dict[str, Any]:
        """Convert what was entered in a form or a command, or raise InvalidPayload."""
        return from_person(self.receiver, entered, stored)

    def encoded_arguments(self, payload: str) -> dict[str, Any]:
        """Return a payload's encoded arguments for building keys. Empty if the job has none."""
        if not self._defaults:
            return {}
        return self._defaults | self.by_name(encoded_arguments(payload, {}))

    def derive_group_key(self, payload: str) -> str | None:
        """Return the group key derived from a job's arguments, if any."""
        if not self.group_by:
            return None
        return named_key(self.encoded_arguments(payload), self.group_by)

    def derive_unique_key(self, payload: str) -> str | None:
        """Return the idempotency key derived from a job's arguments, if any."""
        if not self.unique_by:
            # None means that the job isn't unique. With an empty unique_by, all share one key.
            return None if self.unique_by is None else "*"
        return named_key(self.encoded_arguments(payload), self.unique_by)

    def _key_defaults(self) -> dict[str, Any]:
        """Return the encoded default of each argument that a key or a limit's cost depends on."""
        names = [*self.group_by, *(self.unique_by or ())]
        names += [name for limit in self.limits for name in limit.arguments]
        if self.breaker:
            names += self.breaker.by
        try:
            return encoded_defaults(self.call_signature, names)
        except InvalidPayload as error:
            raise InvalidHandler(f"Invalid job {self.name!r}: {error}") from None

    def upcasted(self, arguments: dict[str, Any], version: int) -> dict[str, Any]:
        """Convert arguments from ``version`` to ``payload_version``. May modify ``arguments``.

        Raises:
            InvalidHandler: ``upcast`` did not return a dict.
        """
        if self.upcast is None or version >= self.payload_version:
            return arguments
        # A copy shows what upcast has changed in place.
        data = {
            name: deepcopy(value.data) if isinstance(value, Typed) else value
            for name, value in arguments.items()
        }
        upcasted = self.upcast(data, version)
        if not isinstance(upcasted, dict):
            raise InvalidHandler(
                f"The upcast function of {self.name!r} must return a dict of arguments, "
                f"not {upcasted!r}."
            )
        return from_upcast(self.receiver, upcasted, arguments)

    def storable(self, arguments: Mapping[str, Any]) -> dict[str, Any]:
        """Replace models, dataclasses and enum members with data, or raise InvalidPayload."""
        return {name: to_storable(self.receiver, name, value) for name, value in arguments.items()}

    def rebuild_arguments(self, arguments: Mapping[str, Any]) -> dict[str, Any]:
        """Reverse ``storable``, or raise InvalidPayload if the data no longer fits."""
        return {name: rebuild(self.receiver, name, value) for name, value in arguments.items()}

    def bind(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Return the arguments by name, validated against the signature and the schema.

        Defaults are left out, so that a job uses the defaults of the code that runs it.

        Raises:
            InvalidPayload: the arguments do not match.
        """
        arguments = self._bound(args, kwargs)
        if self.context_parameter in arguments:
            raise InvalidPayload(
                f"Do not pass {self.context_parameter!r} when enqueueing {self.name}: the worker "
                "supplies the context.",
                argument=self.context_parameter,
            )
        if self.schema is None:
            return arguments
        valid = _apply_schema(self.name, self.schema, arguments)
        # The schema may have fields that the handler does not take.
        return valid if valid.keys() == arguments.keys() else self._bind_schema_fields(valid)

    def bind_again(self, arguments: dict[str, Any], stored: Mapping[str, Any]) -> dict[str, Any]:
        """Like ``bind``, for a copy of ``stored`` arguments that may have been edited.

        The stored arguments have been through the schema once already. If it converts dollars to
        cents, say, it would convert them again. So an unedited argument keeps its stored value if
        each pass of the schema changes it.
        """
        unchanged = {name for name, value in arguments.items() if stored.get(name, ...) == value}
        arguments = self.rebuild_arguments(arguments)
        # Apply the schema, and find the unedited arguments that it changes.
        valid = self.bind((), arguments)
        kept = {
            name: value
            for name, value in arguments.items()
            if name in unchanged and valid.get(name, value) != value
        }
        # Apply the schema again, and keep the stored value only if it changes a second time.
        if kept:
            with suppress(InvalidPayload):
                twice = self.bind((), valid)
                kept = {name: kept[name] for name in kept if twice.get(name) != valid[name]}
        return self.storable(valid | kept)

    def find_argument_error(self, arguments: dict[str, Any]) -> InvalidPayload | None:
        """Return the error for keyword arguments that the handler does not accept, or None."""
        try:
            self.signature.bind(**arguments)
        except TypeError as error:
            return self.binding_error(arguments, error)
        return None

    def _bound(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Return a call's arguments by name, or raise InvalidPayload if they don't match."""
        # Fast path: binding is slow, and unnecessary if all arguments are passed in the same way.
        if self._positionals is not None and not kwargs and len(args) == len(self._positionals):
            return dict(zip(self._positionals, args, strict=True))
        if self._keywords is not None and not args:
            if tuple(kwargs) == self._keywords:
                return kwargs.copy()
            if kwargs.keys() == set(self._keywords):
                return {name: kwargs[name] for name in self._keywords}
        try:
            return flatten(self.signature.bind(*args, **kwargs))
        except TypeError as error:
            raise self.binding_error(kwargs, error) from None

    def binding_error(
        self, names: Iterable[str], error: TypeError, signature: inspect.Signature | None = None
    ) -> InvalidPayload:
        """Convert the TypeError from binding the keyword arguments ``names`` to InvalidPayload.

        An unknown name is reported first, because Python would report a missing argument instead.
        """
        signature = signature or self.signature
        parameters = signature.parameters
        unknown = [name for name in names if name not in parameters]
        takes_any = any(
            parameter.kind is parameter.VAR_KEYWORD for parameter in parameters.values()
        )
        problem = f"{error}."
        if unknown and not takes_any:
            problem = f"unexpected argument {unknown[0]!r}."
            if parameters:
                problem += f" {suggest(unknown[0], parameters)}"
        return InvalidPayload(f"Invalid arguments for {self.name}{signature}: {problem}")

    def _bind_schema_fields(self, arguments: dict[str, Any]) -> dict[str, Any]:
        """Check the fields that the schema has returned against the handler's signature."""
        try:
            return flatten(self.signature.bind(**arguments))
        except TypeError as error:
            raise InvalidPayload(
                f"The schema of {self.name} returned fields that do not match "
                f"{self.name}{self.signature}: {error}."
            ) from None


def _plain_names(value: Any) -> Any:
    names = normalize_names(value)
    return tuple(map(plain, names)) if isinstance(names, tuple) else names


def _enqueue_signature(definition: JobDefinition) -> tuple[inspect.Signature, str | None]:
    """Return the signature used to enqueue, and the name of the context parameter, if any."""
    if definition.chunk is not None:
        return chunked_job_signature(definition.name, definition.function, definition.schema), None
    signature = read_signature(definition.function)
    context_parameter = find_context_parameter(signature)
    if context_parameter is not None:
        parameters = list(signature.parameters.values())[1:]
        signature = signature.replace(parameters=parameters)
    return signature, context_parameter


def _apply_schema(name: str, schema: type[Any], arguments: dict[str, Any]) -> dict[str, Any]:
    """Return the arguments as validated by a dataclass or a pydantic model."""
    try:
        if dataclasses.is_dataclass(schema):
            valid = schema(**arguments)
            return {field.name: getattr(valid, field.name) for field in dataclasses.fields(schema)}
        # Otherwise a field with an alias ignores its name, and silently gets its default.
        options = by_name_option(cast(Any, schema))
        dumped: dict[str, Any] = schema.model_validate(arguments, **options).model_dump()
    except (TypeError, ValueError) as error:
        raise InvalidPayload(
            f"The arguments of {name} do not satisfy {schema.__name__}: "
            f"{message_without_input(error)}"
        ) from None
    return dumped


def _raise_first_problem(definition: JobDefinition, problems: list[str]) -> None:
    if problems:
        raise InvalidHandler(f"Invalid job {definition.name!r}: {problems[0]}")
