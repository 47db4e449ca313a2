"""Job definition: a handler with its options, validated."""

from __future__ import annotations

import dataclasses
import inspect
from collections.abc import Callable, Iterable, Sequence
from datetime import timedelta
from typing import Any, Final

from ..conf import LONGEST_DURATION, MAX_ATTEMPTS, QUEUE_NAME
from ..exceptions import InvalidHandler, InvalidPayload
from ..store.enqueue import KeyPolicy
from ..suggestions import suggest
from .arguments.protection import encrypt_option, encrypt_problems
from .arguments.signatures import (
    check_function,
    check_signature,
    context_parameter_of,
    flatten,
    keywords_of,
)
from .attempts.logs import log_problems
from .chunk_options import chunk_problems, signature_of_jobs
from .gates.breakers import Breaker, RetryBudget, breaker_of, budget_of, guard_problems
from .gates.keys import encoded_arguments, encoded_defaults, named_key, names_of, plain
from .gates.limits import Limit, limit_problems, limits_of
from .gates.uniqueness import policy_of, unique_names, unique_problems
from .pools import ASYNC, POOLS
from .retries import BackoffPolicy, Exceptions, exceptions_of, retry_problems

#: Longest name of a job, in bytes of UTF-8.
MAX_NAME_BYTES: Final = 255

#: Brings arguments of an older version, by name, to the present one.
Upcaster = Callable[[dict[str, Any], int], dict[str, Any]]

# Not the least smallint: bound on the client's side it reads -32768::smallint, whose minus comes
# after the cast.
PRIORITIES: Final = range(-32_767, 32_768)


# eq=False: compared and hashed by identity, as the sender of two signals for each job. These keep
# weak references to their senders.
@dataclasses.dataclass(frozen=True, slots=True, kw_only=True, eq=False, weakref_slot=True)
class JobDefinition:
    """A job as ``@job`` declares it.

    Its options are those of ``@job``, where each is explained.

    Attributes:
        function: the handler.
        context_parameter: name of the handler's first parameter, if that takes the JobContext.
        is_async: the handler is a coroutine function.
        signature: of the handler, without the context.
        key_policy: what an enqueue does about jobs with the same key, beyond returning one.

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
    at_a_time: int | None = None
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
    context_parameter: str | None = dataclasses.field(init=False)
    is_async: bool = dataclasses.field(init=False)
    signature: inspect.Signature = dataclasses.field(init=False)
    key_policy: KeyPolicy | None = dataclasses.field(init=False, repr=False)
    _keywords: tuple[str, ...] | None = dataclasses.field(init=False, repr=False)
    _defaults: dict[str, Any] = dataclasses.field(init=False, repr=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "name", plain(self.name))
        object.__setattr__(self, "queue", plain(self.queue))
        check_function(self.name, self.function)
        signature, context_parameter = _signature_of(self)
        check_signature(self.name, signature)
        object.__setattr__(self, "retry_on", exceptions_of(self.retry_on))
        object.__setattr__(self, "discard_on", exceptions_of(self.discard_on))
        object.__setattr__(self, "breaker", breaker_of(self.breaker))
        object.__setattr__(self, "retry_budget", budget_of(self.retry_budget))
        object.__setattr__(self, "limits", limits_of(self.limits, self.at_a_time, self.name))
        object.__setattr__(self, "group_by", names_of(self.group_by))
        object.__setattr__(self, "encrypt", encrypt_option(self.encrypt))
        object.__setattr__(self, "key_policy", policy_of(self))
        if self.unique_by is not None or self.key_policy:
            object.__setattr__(self, "unique_by", unique_names(self.unique_by, signature))
        _refuse(self, _problems(self))
        _refuse(self, encrypt_problems(self, signature))
        object.__setattr__(self, "signature", signature)
        _refuse(self, _hook_argument_problems(self))
        object.__setattr__(self, "_defaults", self._key_defaults())
        object.__setattr__(self, "_keywords", keywords_of(signature))
        object.__setattr__(self, "context_parameter", context_parameter)
        object.__setattr__(self, "is_async", inspect.iscoroutinefunction(self.function))

    @property
    def takes_context(self) -> bool:
        """True when the handler's first parameter is a JobContext."""
        return self.context_parameter is not None

    @property
    def parameters(self) -> tuple[str, ...] | None:
        """The names of the handler's arguments; None if it takes any."""
        parameters = self.signature.parameters.values()
        if any(one.kind is inspect.Parameter.VAR_KEYWORD for one in parameters):
            return None
        return tuple(one.name for one in parameters)

    def encoded_arguments(self, payload: str) -> dict[str, Any]:
        """Return the arguments that limits and groups look at, as they are encoded.

        Args:
            payload: of a job, JSON text.
        """
        return encoded_arguments(payload, self._defaults) if self._defaults else {}

    def group_of(self, payload: str) -> str | None:
        """Return the key of the group that a job belongs to by its arguments, if any."""
        if not self.group_by:
            return None
        return named_key(self.encoded_arguments(payload), self.group_by)

    def unique_key_of(self, payload: str) -> str | None:
        """Return the idempotency key that a job has by its arguments, if any."""
        if not self.unique_by:
            return None if self.unique_by is None else "*"
        return named_key(self.encoded_arguments(payload), self.unique_by)

    def _key_defaults(self) -> dict[str, Any]:
        names = [*self.group_by, *(self.unique_by or ())]
        names += [name for limit in self.limits for name in limit.arguments]
        names += self.breaker.by if self.breaker else ()
        try:
            return encoded_defaults(self.signature, names)
        except InvalidPayload as error:
            raise InvalidHandler(f"{self.name!r}: {error}") from None

    def upcasted(self, arguments: dict[str, Any], version: int) -> dict[str, Any]:
        """Return arguments by name in the form of ``payload_version``.

        Args:
            arguments: as they were enqueued; may be changed.
            version: of them.

        Raises:
            InvalidHandler: ``upcast`` has returned something else.
        """
        if self.upcast is None or version >= self.payload_version:
            return arguments
        upcasted = self.upcast(arguments, version)
        if not isinstance(upcasted, dict):
            raise InvalidHandler(
                f"upcast of {self.name!r} must return the arguments, a dict, not {upcasted!r}."
            )
        return upcasted

    def bind(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Return the arguments by name, checked against the signature and the schema.

        Defaults are left out, so that a job uses the defaults of the code that runs it.

        Raises:
            InvalidPayload: they do not fit.
        """
        arguments = self._bound(args, kwargs)
        if self.context_parameter in arguments:
            raise InvalidPayload(
                f"The argument {self.context_parameter} of {self.name} is the context, which the "
                "worker passes.",
                argument=self.context_parameter,
            )
        if self.schema is None:
            return arguments
        valid = _validate(self.name, self.schema, arguments)
        # The schema may have fields that the handler does not take.
        return valid if valid.keys() == arguments.keys() else self._rebound(valid)

    def refusal_of(self, arguments: dict[str, Any]) -> InvalidPayload | None:
        """Return the error for arguments by name that the handler cannot take; None if it can."""
        try:
            self.signature.bind(**arguments)
        except TypeError as error:
            return self.misfit(arguments, error)
        return None

    def _bound(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        # Fast path: binding is slow, and not needed when every argument is given by its name.
        if self._keywords is not None and not args:
            if tuple(kwargs) == self._keywords:
                return kwargs.copy()
            if kwargs.keys() == set(self._keywords):
                return {name: kwargs[name] for name in self._keywords}
        try:
            return flatten(self.signature.bind(*args, **kwargs))
        except TypeError as error:
            raise self.misfit(kwargs, error) from None

    def misfit(self, names: Iterable[str], error: TypeError) -> InvalidPayload:
        """Return the error for arguments that do not fit the handler.

        Args:
            names: of the arguments that were given by name. One that the handler does not have
                comes first: Python would say that another is missing.
            error: of Python.
        """
        known = self.signature.parameters
        unknown = [name for name in names if name not in known]
        takes_any = any(one.kind is one.VAR_KEYWORD for one in known.values())
        problem = f"{error}."
        if unknown and not takes_any:
            problem = f"there is no argument {unknown[0]!r}."
            if known:
                problem += f" {suggest(unknown[0], known)}"
        return InvalidPayload(f"The arguments do not fit {self.name}{self.signature}: {problem}")

    def _rebound(self, arguments: dict[str, Any]) -> dict[str, Any]:
        try:
            return flatten(self.signature.bind(**arguments))
        except TypeError as error:
            raise InvalidPayload(
                f"The result of the schema of {self.name} does not fit "
                f"{self.name}{self.signature}: {error}."
            ) from None


def _signature_of(definition: JobDefinition) -> tuple[inspect.Signature, str | None]:
    """Return how jobs are enqueued, and the name of the handler's context, if it takes one."""
    if definition.chunk is not None:
        return signature_of_jobs(definition.name, definition.function, definition.schema), None
    signature = inspect.signature(definition.function)
    context_parameter = context_parameter_of(signature)
    if context_parameter is not None:
        parameters = list(signature.parameters.values())[1:]
        signature = signature.replace(parameters=parameters)
    return signature, context_parameter


def _validate(name: str, schema: type[Any], arguments: dict[str, Any]) -> dict[str, Any]:
    try:
        if dataclasses.is_dataclass(schema):
            valid = schema(**arguments)
            return {field.name: getattr(valid, field.name) for field in dataclasses.fields(schema)}
        dumped: dict[str, Any] = schema.model_validate(arguments).model_dump()
    except (TypeError, ValueError) as error:
        raise InvalidPayload(
            f"The arguments of {name} do not satisfy {schema.__name__}: {_without_values(error)}"
        ) from None
    return dumped


def _without_values(error: Exception) -> str:
    """Return the message of a schema's error. Pydantic's own text quotes the arguments."""
    if not hasattr(error, "errors"):
        return str(error)
    details = error.errors(include_url=False, include_context=False, include_input=False)
    return "; ".join(f"{'.'.join(map(str, one['loc']))}: {one['msg']}" for one in details)


def _refuse(definition: JobDefinition, problems: list[str]) -> None:
    for problem in problems:
        raise InvalidHandler(f"{definition.name!r}: {problem}")


def _problems(definition: JobDefinition) -> list[str]:
    problems = []
    problems += name_problems(definition.name)
    if definition.queue is not None:
        problems += queue_problems(definition.queue)
    problems += priority_problems(definition.priority)
    if definition.max_attempts is not None:
        problems += max_attempts_problems(definition.max_attempts)
    problems += _timeout_problems(definition)
    problems += retry_problems(definition.retry_on, definition.discard_on, definition.backoff)
    problems += guard_problems(definition.breaker, definition.retry_budget)
    problems += limit_problems(definition.limits)
    if not isinstance(definition.group_by, tuple):
        problems.append(f"group_by must be the name of an argument, not {definition.group_by!r}.")
    problems += unique_problems(definition)
    problems += _hook_problems(definition.on_failure, definition.payload_version)
    problems += _version_problems(definition.payload_version, definition.upcast)
    if type(definition.atomic) is not bool:
        problems.append(f"atomic must be True or False, not {definition.atomic!r}.")
    if definition.atomic and inspect.iscoroutinefunction(definition.function):
        problems.append(
            "atomic needs a handler defined with def: Django has no async transactions."
        )
    problems += _pool_problems(definition)
    problems += chunk_problems(definition)
    problems += log_problems(definition.keep_logs)
    schema = definition.schema
    if schema is not None and not _is_schema(schema):
        problems.append(f"schema must be a pydantic model or a dataclass, not {schema!r}.")
    return problems


def _version_problems(version: Any, upcast: Any) -> list[str]:
    if type(version) is not int or version not in range(1, 32_768):
        return [f"payload_version must be 1 to 32767, not {version!r}."]
    if upcast is None:
        return []
    if not callable(upcast) or inspect.iscoroutinefunction(upcast):
        return [f"upcast must be a function defined with def, not {upcast!r}."]
    if version == 1:
        return ["upcast needs a payload_version of 2 or more: nothing is older than 1."]
    return []


def _hook_problems(hook: Any, version: int) -> list[str]:
    if hook is None:
        return []
    if not isinstance(hook, JobDefinition):
        return [f"on_failure must be what @job returned, not {hook!r}."]
    if hook.group_by or hook.unique_by is not None:
        return [f"on_failure cannot be {hook.name!r}, which has group_by or is unique."]
    if hook.upcast is not None and hook.payload_version != version:
        return [
            f"on_failure cannot be {hook.name!r}, which has upcast: it gets the arguments of the "
            "failed job with their version, so both need the same payload_version."
        ]
    return []


def _hook_argument_problems(definition: JobDefinition) -> list[str]:
    """Return what the hook needs and may not get: it would die just when it is wanted."""
    hook = definition.on_failure
    if hook is None or definition.schema is not None or definition.parameters is None:
        return []
    return [
        f"on_failure needs the argument {name!r}, which a job may be enqueued without. "
        f"Give it a default in {hook.name!r}."
        for name in sorted(_required(hook.signature) - _required(definition.signature))
    ]


def _required(signature: inspect.Signature) -> set[str]:
    return {
        one.name
        for one in signature.parameters.values()
        if one.default is one.empty and one.kind is not one.VAR_KEYWORD
    }


def _timeout_problems(definition: JobDefinition) -> list[str]:
    problems = [
        f"{option} must be a timedelta above zero, not {timeout!r}."
        for option in ("timeout", "progress_timeout")
        if (timeout := getattr(definition, option)) is not None
        and not (isinstance(timeout, timedelta) and timeout > timedelta(0))
    ]
    signature = inspect.signature(definition.function)
    if definition.progress_timeout is not None and context_parameter_of(signature) is None:
        problems.append(
            "progress_timeout needs a handler that takes the context, to report its progress by "
            "context.progress()."
        )
    return problems


def _pool_problems(definition: JobDefinition) -> list[str]:
    if definition.pool is None:
        return []
    if definition.pool not in POOLS:
        return [f"pool must be one of {', '.join(map(repr, POOLS))}, not {definition.pool!r}."]
    if definition.pool == ASYNC and not inspect.iscoroutinefunction(definition.function):
        return [
            "pool='async' needs a handler defined with async def: others would block the loop."
        ]
    return []


def name_problems(name: object) -> list[str]:
    """Return the problems of a job's name."""
    if is_text(name, MAX_NAME_BYTES):
        return []
    return [f"a name must be text of 1 to {MAX_NAME_BYTES} bytes without NUL."]


def is_text(value: object, max_bytes: int) -> bool:
    """Return whether ``value`` is text that PostgreSQL can store, of 1 to ``max_bytes``."""
    if not isinstance(value, str) or "\x00" in value:
        return False
    try:
        return 1 <= len(value.encode()) <= max_bytes
    except UnicodeEncodeError:
        return False


def queue_problems(queue: object) -> list[str]:
    """Return the problems of a queue's name."""
    if isinstance(queue, str) and QUEUE_NAME.fullmatch(queue):
        return []
    return [
        "queue must be 1 to 63 letters, digits, '_', '.' or '-', and begin with a letter or "
        f"digit, not {queue!r}."
    ]


def priority_problems(priority: object) -> list[str]:
    """Return the problems of a priority."""
    if type(priority) is int and priority in PRIORITIES:
        return []
    return [f"priority must be a whole number from -32767 to 32767, not {priority!r}."]


def max_attempts_problems(max_attempts: object) -> list[str]:
    """Return the problems of a number of attempts."""
    if type(max_attempts) is int and 1 <= max_attempts <= MAX_ATTEMPTS:
        return []
    return [f"max_attempts must be 1 to {MAX_ATTEMPTS}, not {max_attempts!r}."]


def expiry_problems(expires: object) -> list[str]:
    """Return the problems of a latest start that is given as a time from the earliest one."""
    if isinstance(expires, timedelta) and timedelta(0) < expires <= LONGEST_DURATION:
        return []
    return [f"expires must be a timedelta above 0 and at most 36525 days, not {expires!r}."]


def overriding_problems(
    queue: object | None, priority: object | None, max_attempts: object | None
) -> list[str]:
    """Return the problems of options that override a job's own; None overrides nothing."""
    problems = []
    if queue is not None:
        problems += queue_problems(queue)
    if priority is not None:
        problems += priority_problems(priority)
    if max_attempts is not None:
        problems += max_attempts_problems(max_attempts)
    return problems


def _is_schema(schema: object) -> bool:
    is_model = isinstance(schema, type) and hasattr(schema, "model_validate")
    return is_model or (isinstance(schema, type) and dataclasses.is_dataclass(schema))
