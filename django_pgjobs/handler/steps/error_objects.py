"""Store the objects in the errors of Django, REST framework, pydantic, requests and httpx.

When a step fails, failures.py stores its exception so that a replay can raise it again. This
module handles the objects inside such an exception, like an HTTP response. Each class has a *form*
in ``FORMS``: a function that takes an instance apart into plain values, its *parts*, and one that
builds it again from them.

A parameter named ``text`` is the error's message. ``Unrecorded`` is a placeholder for what isn't
stored, such as a request's headers, and raises when it is used. A library is imported only to
build one of its own objects.
"""

from __future__ import annotations

import gc
import re
import sys
from ast import literal_eval
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from io import BytesIO
from typing import Any, Final, NamedTuple, NoReturn, Self, cast
from weakref import WeakSet

from django.apps import apps
from django.core.exceptions import ValidationError
from django.db.models import Model
from django.db.models.fields.related_descriptors import (
    ForwardManyToOneDescriptor,
    ReverseOneToOneDescriptor,
)

from ...arguments.payloads import encode
from ...arguments.secret_values import find_secret
from ...definitions.privacy.masking import REDACTED
from ...exceptions import StepError

PYDANTIC_ERROR: Final = "pydantic_core._pydantic_core.ValidationError"

#: The start of the paths of the exception classes that botocore generates.
BOTOCORE_ERROR_PREFIX: Final = "botocore.errorfactory."

_SECRET_HEADER: Final = re.compile(r"cookie|authorization|secret|session|(token|api.?key)$", re.I)
_PRIVATE_IN_URL: Final = re.compile(r"(?<=://)[^/]*@|[?#].*")

#: The classes of the boto3 clients whose errors are loaded. Each client has its own class.
_loaded_clients: Final = WeakSet[type]()


class Unrecorded:
    """Replaces an object that can't be stored. Using it raises, so a replay can't diverge."""

    def __init__(self, numbers: dict[str, int] | None = None) -> None:
        vars(self).update(numbers or {})

    def __getattr__(self, name: str) -> NoReturn:
        raise _refusal(f"The attribute {name!r} of an object in a step's exception")

    def __repr__(self) -> str:
        return "<not recorded>"

    def _refuse(self, *_args: object, **_kwargs: object) -> NoReturn:
        raise _refusal("This part of a step's exception")

    __getitem__ = __iter__ = __len__ = __call__ = __bool__ = __eq__ = __hash__ = _refuse


def _refusal(part: str) -> StepError:
    return StepError(
        f"{part} could not be recorded, so a replay can't use it. Examine it inside the step, and "
        "return or raise plain values."
    )


def integer_attributes(value: object) -> dict[str, int]:
    """Return an unknown object's integer attributes. Its strings may contain credentials."""
    fields = getattr(value, "__dict__", {})
    return {name: field for name, field in fields.items() if isinstance(field, int)}


def redact(value: Any, name: object = "") -> Any:
    """Replace the strings in plain data that look like secrets, by their name or their prefix."""
    if type(value) is dict:
        return {key: redact(member, key) for key, member in value.items()}
    if type(value) in {list, tuple}:
        return type(value)(redact(member, name) for member in value)
    is_secret = type(value) is str and find_secret(encode({str(name): value})) is not None
    return REDACTED if is_secret else value


class Message(str):
    """The message template of a Django ValidationError, which remembers its finished ``text``.

    Django formats a message with ``message % params``. This one ignores the params, because some
    of them may not have been stored.
    """

    __slots__ = ("text",)
    text: str

    @classmethod
    def of(cls, template: str, text: str) -> Self:
        """Return the message that ``%`` turns into ``text``."""
        message = cls(template)
        message.text = text
        return message

    def __mod__(self, params: object) -> str:
        return self.text


def message_with_params(error: ValidationError) -> Message:
    """Return the message of a single validation error."""
    text = error.messages[0]
    # An ngettext_lazy() is empty until it gets its number.
    return Message.of(str(error.message) or text, text)


def recover_messages(error: Any, text: str) -> None:
    """Give a validation error without recorded details its messages, from its ``str()``."""
    name = "error_dict" if hasattr(error, "error_dict") else "error_list"
    if type(getattr(error, name, None)) is not Unrecorded:
        return
    code: Any = getattr(error, "code", Unrecorded())

    def build_errors(messages: list[str]) -> list[ValidationError]:
        return [ValidationError(message, code) for message in messages]

    # The text is a Python list or dict, which can't be parsed if it was shortened for storage.
    with suppress(SyntaxError, ValueError):
        match literal_eval(text):
            case dict(fields):
                error.error_dict = {field: build_errors(fields[field]) for field in fields}
            case list(messages):
                error.error_list = build_errors(messages)


def load_relation_errors() -> None:
    """Create each relation's ``RelatedObjectDoesNotExist``, which Django does on first use."""
    for model in apps.get_models():
        for descriptor in list(vars(model).values()):
            if issubclass(
                type(descriptor), (ForwardManyToOneDescriptor, ReverseOneToOneDescriptor)
            ):
                _ = descriptor.RelatedObjectDoesNotExist


def load_botocore_errors() -> None:
    """Create the exception classes of each boto3 client, which botocore does on first use."""
    base = getattr(sys.modules.get("botocore.client"), "BaseClient", None)
    if not base:
        return
    client_classes = [kind for kind in base.__subclasses__() if kind not in _loaded_clients]
    if not client_classes:
        return
    # The classes differ between sessions, and only the garbage collector can list the clients.
    # It skips frozen objects, which in a worker are all that were created at startup.
    gc.unfreeze()
    for client in gc.get_referrers(*client_classes):
        if type(client) in client_classes:
            # Another thread may still be creating the client.
            with suppress(AttributeError):
                _ = client.exceptions
                _loaded_clients.add(type(client))


def pydantic_parts(error: Any, text: str) -> list[Any]:
    """Return the title and the lines of a pydantic error whose ``str()`` is ``text``.

    A *line* is one entry of ``error.errors()``.
    """
    lines = error.errors()
    for line in lines:
        # The text lacks the input if the model sets hide_input_in_errors.
        is_shown = "input_value=" in text
        field_name = line["loc"][-1] if line["loc"] else ""
        line["input"] = redact(line["input"], field_name) if is_shown else REDACTED
    return [error.title, lines]


def build_pydantic_error(kind: Any, title: str, lines: list[dict[str, Any]]) -> BaseException:
    """Reverse ``pydantic_parts``."""
    custom = import_module("pydantic_core").PydanticCustomError

    def as_custom(line: dict[str, Any]) -> dict[str, Any]:
        return line | {"type": custom(line["type"], line["msg"], line.get("ctx"))}

    # Lines with a URL have one of pydantic's built-in types, and pydantic writes their messages
    # itself. Those differ for Python and JSON input, so try both. If neither gives the stored
    # messages, build all lines as custom errors.
    details = [line if "url" in line else as_custom(line) for line in lines]
    for input_type in ("python", "json"):
        with suppress(KeyError, TypeError):
            error: Any = kind.from_exception_data(title, details, input_type)
            if [detail["msg"] for detail in error.errors()] == [line["msg"] for line in lines]:
                return cast(BaseException, error)
    return cast(BaseException, kind.from_exception_data(title, list(map(as_custom, lines))))


def _model_parts(row: Model, text: str) -> list[Any]:
    """Return what identifies a Django model instance, and its integer attributes."""
    return [row._meta.label, row._state.db, row.pk, Unrecorded(integer_attributes(row))]


def _build_model(label: str, alias: str | None, pk: Any, integer_fields: Unrecorded) -> Any:
    """Reverse ``_model_parts``. An unsaved instance is replaced by its integer attributes."""
    if alias is None or pk is None:
        return integer_fields
    # The other fields are deferred: Django reads them when they are used.
    row = apps.get_model(label).from_db(alias, [], [])
    row.pk = pk
    vars(row).update(vars(integer_fields))
    return row


def _storable_url(url: object, text: str) -> str:
    """Drop a URL's credentials and query, unless the error's stored message has them anyway."""
    full_url = str(url or "")
    return full_url if full_url in text else _PRIVATE_IN_URL.sub("", full_url)


def _request_parts(request: Any, text: str) -> list[Any]:
    return [request.method, _storable_url(request.url, text), Unrecorded()]


def _response_parts(response: Any) -> list[Any]:
    """Return a response's status, its headers without secrets, and its body if it was read."""
    headers = {
        name: REDACTED if _SECRET_HEADER.search(name) else redact(value)
        for name, value in response.headers.items()
    }
    # The public attribute, response.content, would block on a stream that nobody has read.
    content = vars(response).get("_content")
    body = content if isinstance(content, bytes) else Unrecorded()
    return [response.status_code, headers, body]


def _requests_parts(response: Any, text: str) -> list[Any]:
    state = {
        name: getattr(response, name)
        for name in ("reason", "encoding", "elapsed", "request", "history")
    }
    state |= {"url": _storable_url(response.url, text), "cookies": Unrecorded()}
    return [state, *_response_parts(response)]


def _build_requests_request(method: str, url: str, placeholder: Unrecorded) -> Any:
    request = import_module("requests").PreparedRequest()
    request.method = method
    request.url = url
    request.headers = placeholder
    request.body = placeholder
    return request


def _build_requests_response(state: dict[str, Any], status: int, headers: Any, body: Any) -> Any:
    response = import_module("requests").Response()
    vars(response).update(state, status_code=status)
    response.headers.update(headers)
    response.raw = BytesIO(body) if isinstance(body, bytes) else body
    return response


def _httpx_parts(response: Any, text: str) -> list[Any]:
    state = {"history": response.history, "default_encoding": response.encoding}
    state["extensions"] = {
        name: getattr(response, name).encode() for name in ("reason_phrase", "http_version")
    }
    for name in ("request", "elapsed"):
        # These properties raise until they are set.
        with suppress(RuntimeError):
            state[name] = getattr(response, name)
    return [state, *_response_parts(response)]


def _build_httpx_request(method: str, url: str, placeholder: Unrecorded) -> Any:
    request = import_module("httpx").Request(method, url, stream=placeholder)
    request.headers = placeholder
    return request


def _build_httpx_response(state: dict[str, Any], status: int, headers: Any, body: Any) -> Any:
    httpx = import_module("httpx")
    if isinstance(body, bytes):
        response = httpx.Response(status, content=body)
    else:
        response = httpx.Response(status, stream=body)
    # Not in the constructor, which would decompress the body again.
    response.headers = httpx.Headers(headers, encoding="utf-8")
    for name, value in state.items():
        setattr(response, name, value)
    return response


class Form(NamedTuple):
    """How one class is recorded. ``parts`` takes an instance and the message of its error."""

    path: str
    parts: Callable[[Any, str], list[Any]]
    build: Callable[..., Any]


#: The forms, by the name under which a failure stores them.
FORMS: Final = {
    "message": Form(
        f"{__name__}.Message", lambda message, _: [str(message), message.text], Message.of
    ),
    "model": Form("django.db.models.base.Model", _model_parts, _build_model),
    "detail": Form(
        "rest_framework.exceptions.ErrorDetail",
        lambda detail, _: [str(detail), detail.code],
        lambda *parts: import_module("rest_framework.exceptions").ErrorDetail(*parts),
    ),
    "requests request": Form(
        "requests.models.PreparedRequest", _request_parts, _build_requests_request
    ),
    "requests response": Form(
        "requests.models.Response", _requests_parts, _build_requests_response
    ),
    "httpx request": Form("httpx.Request", _request_parts, _build_httpx_request),
    "httpx response": Form("httpx.Response", _httpx_parts, _build_httpx_response),
}
