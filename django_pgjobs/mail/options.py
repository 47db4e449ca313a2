"""The job options of an email, from the settings, a block of code and the message."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final

from django.core.exceptions import ImproperlyConfigured

from .. import Limit
from ..conf import get_settings
from ..exceptions import InvalidHandler, InvalidOption
from ..producer.options import EnqueueOptions

#: The job options that an email accepts. Idempotency keys and the like are left out, because all
#: but one of the messages that share a key would be dropped as duplicates.
_OPTION_NAMES: Final = {
    "queue",
    "priority",
    "delay",
    "at",
    "expires",
    "max_attempts",
    "tenant",
    "tags",
}

_block_options: Final[ContextVar[Mapping[str, Any]]] = ContextVar("pgjobs_email_options")


@contextmanager
def email_options(**options: Any) -> Iterator[None]:
    """Apply job options, or ``bulk=True``, to the email that a block of code sends."""
    token = _block_options.set(_merge(_block_options.get({}), options))
    try:
        yield
    finally:
        _block_options.reset(token)


def may_need_priority() -> bool:
    """Return whether ordinary mail needs a higher priority to overtake bulk mail at a limit.

    It doesn't if workers take turns between job names, because bulk mail has its own name.
    """
    conf = get_settings()
    names_take_turns = conf.concurrency != 1
    return bool((conf.email_options or {}).get("limits")) and not names_take_turns


def choose_options(
    message: Any, *, is_one_of_many: bool, outranks_bulk: bool = False
) -> tuple[bool, dict[str, Any]]:
    """Return whether a message is bulk mail, and the arguments for its job's ``using``.

    Args:
        is_one_of_many: It is sent in one call with so many others that it may be bulk mail.
        outranks_bulk: Raise its priority by one, unless it is bulk mail itself.
    """
    conf = get_settings()
    message_options = _merge(_block_options.get({}), getattr(message, "pgjobs_options", {}))
    is_bulk = message_options.pop("bulk", is_one_of_many)
    site_options = {"queue": conf.email_queue, **(conf.email_options or {})}
    site_options.pop("bulk_limits", None)
    site_options.pop("limits", None)
    if outranks_bulk and not is_bulk:
        site_options["priority"] = (site_options.get("priority") or 0) + 1
    return is_bulk, _merge(site_options, message_options)


def read_limits(*keys: str) -> list[Limit]:
    """Check ``PGJOBS["EMAIL_OPTIONS"]``, and return the limits under these keys."""
    try:
        # Validate the settings by building the options of a message that has none of its own.
        _is_bulk, options = choose_options(None, is_one_of_many=False)
        EnqueueOptions().changed(**_merge({}, options))
        site_options = get_settings().email_options or {}
        return [Limit(**values) for key in keys for values in site_options.get(key, ())]
    except (InvalidHandler, InvalidOption, TypeError) as error:
        example = {"priority": 5, "limits": [{"name": "smtp", "per_minute": 600}]}
        problem = f"PGJOBS['EMAIL_OPTIONS'] must be a dict such as {example}. {error}"
        raise ImproperlyConfigured(problem) from None


def _merge(base: Mapping[str, Any], overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Check ``overrides``, and apply them to ``base``.

    ``at`` and ``delay`` both set the start time, so overriding one also clears the other.
    """
    if unknown := overrides.keys() - _OPTION_NAMES - {"bulk"}:
        name = next(iter(unknown))
        raise InvalidOption(
            f"An email has no option {name!r}. Use 'bulk' or {sorted(_OPTION_NAMES)}."
        )
    merged = {**base}
    if overrides.keys() & {"at", "delay"}:
        merged.update(at=None, delay=None)
    return {**merged, **overrides}
