"""JSON as people type it: also with Python's literals, trailing commas or curly quotes."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Callable
from typing import Any, Final, NoReturn

from .errors import ParseError, gettext_noop

_WORDS: Final = {"True": "true", "False": "false", "None": "null", "\u00a0": " "}

# A string is one token, so nothing inside it changes. One that is never closed takes the rest.
_TOKEN: Final = re.compile(
    r"""(?P<json>"(?:[^"\\]|\\.)*+"?)
    | '(?P<single>(?:[^'\\]|\\.)*+)'
    | [\u201c\u201d\u201e](?P<double>[^\u201c\u201d\u201e]*+)[\u201c\u201d]
    | [\u2018\u2019\u201a](?P<curly>[^\u2018\u2019\u201a]*+)[\u2018\u2019]
    | \b(?:True|False|None)\b | \u00a0 | (?<![\[{]),(?=\s*[\]}])""",
    re.VERBOSE | re.DOTALL,
)


def parse_json(text: str, *, parse_float: Callable[[str], Any] | None = None) -> Any:
    """Read JSON. An error gives the line, the column and the cause."""
    repaired = _TOKEN.sub(_repair, text.lstrip("\ufeff"))
    try:
        return json.loads(
            repaired,
            object_pairs_hook=_build_dict,
            parse_float=parse_float,
            parse_constant=_reject,
        )
    except json.JSONDecodeError as error:
        raise ParseError(
            gettext_noop(
                "Invalid JSON at line %(line)s, column %(column)s, near %(value)s: %(cause)s."
            ),
            repaired[max(error.pos - 10, 0) : error.pos + 20],
            line=error.lineno,
            column=error.colno,
            cause=error.msg.removesuffix(" at").removesuffix(" starting"),
        ) from None
    except ParseError:
        raise
    except (RecursionError, ValueError):
        raise ParseError(gettext_noop("%(value)s is out of range."), text) from None


def _repair(token: re.Match[str]) -> str:
    """Return the JSON for a token: a string in double quotes, a literal, or a space.

    The space replaces a trailing comma or a no-break space.
    """
    if token.lastgroup is None:
        return _WORDS.get(token[0], " ")
    if token.lastgroup == "json":
        return token[0]
    changes = {'"': '\\"', "\\'": "'"}
    inner = re.sub(r'\\.|"', lambda match: changes.get(match[0], match[0]), token[token.lastgroup])
    return f'"{inner}"'


def _build_dict(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    built = dict(pairs)
    if len(built) < len(pairs):
        [(key, _)] = Counter(key for key, _ in pairs).most_common(1)
        raise ParseError(gettext_noop("The key %(value)s appears twice."), key)
    return built


def _reject(constant: str) -> NoReturn:
    raise ParseError(gettext_noop("%(value)s is not a number such as 12 or 0.5."), constant)
