"""Find and mask secrets in a task's arguments. A body that isn't JSON is judged by its summary.

A *summary* is the text that Celery logs for the arguments: ``argsrepr`` or ``kwargsrepr``.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

from ..arguments.secret_values import find_suspect, is_suspect_text
from ..arguments.task_arguments import name_arguments
from ..definitions.privacy.masking import REDACTED, mask, mask_positional
from .messages import TaskCall


def find_secret_argument(call: TaskCall, parameters: Sequence[str]) -> str | None:
    """Name an argument that looks like a secret, including those of the tasks that follow."""
    if call.args is not None and call.kwargs is not None:
        return find_suspect(call.embed | name_arguments(call.args, call.kwargs, parameters))
    if _reveals_secret(call.args_repr, parameters):
        return "args"
    return "kwargs" if _reveals_secret(call.kwargs_repr) else None


def mask_call(call: TaskCall, parameters: Sequence[str]) -> TaskCall:
    """Mask the secrets in a call's arguments and in their summaries."""
    if call.args is None or call.kwargs is None:
        return replace(
            call,
            args_repr=REDACTED if _reveals_secret(call.args_repr, parameters) else call.args_repr,
            kwargs_repr=REDACTED if _reveals_secret(call.kwargs_repr) else call.kwargs_repr,
        )
    args = mask_positional(call.args, parameters)
    kwargs = mask(call.kwargs)
    kind = list if call.args_repr.startswith("[") else tuple
    return replace(
        call,
        args=args,
        kwargs=kwargs,
        args_repr=_mask_summary(call.args_repr, kind(call.args), kind(args)),
        kwargs_repr=_mask_summary(call.kwargs_repr, call.kwargs, kwargs),
    )


def _mask_summary(summary: str, values: object, masked: object) -> str:
    """Return a summary without the secrets that ``masked`` hides in ``values``."""
    if not summary or values == masked:
        return summary
    # Any other summary may be the sender's own, which hides more than the mask does.
    return repr(masked) if summary == repr(values) else REDACTED


def _reveals_secret(summary: str, parameters: Sequence[str] = ()) -> bool:
    """Return whether a summary has a secret, judging by its text and its parameters' names."""
    # A summary can't be parsed, but its commas limit the number of arguments, and so the
    # parameters that were passed. Without a quote, it has no string that could be a secret.
    most_arguments = summary.count(", ") + 1
    passed = parameters[:most_arguments] if "'" in summary else ()
    like_json = re.sub(r" ?'", '"', summary).replace("(", "[")
    if is_suspect_text(like_json):
        return True
    # Judge the parameters by their names alone, with a placeholder for each value.
    return find_suspect(dict.fromkeys(passed, "…")) is not None
