"""Remedies: what to do about a problem, with its code set apart and the action that applies it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from shlex import quote

from ...operations.tenant_names import replace_hashed_ids


class Action(Enum):
    """A remedy that has a button in the admin."""

    CANCEL_JOB = auto()
    CAP_TENANT = auto()
    CHANGE_CAP = auto()
    FORCE_STOP = auto()
    MOVE_JOBS = auto()
    REDRIVE_FROM_STEP = auto()
    REDRIVE_JOB = auto()
    RESUME_JOBS = auto()
    RESUME_LIMIT = auto()
    RESUME_QUEUE = auto()
    RESUME_TENANT = auto()
    RETRY_JOBS = auto()


@dataclass(frozen=True, slots=True)
class Remedy:
    """One way to fix a problem. ``str()`` returns it as plain text.

    Attributes:
        parts: alternating prose and code, starting with prose. None of them is markup.
        action: the action that applies it, unless that follows from the problem's subject.
        arguments: what the action applies to.
    """

    parts: tuple[str, ...]
    action: Action | None = None
    arguments: Mapping[str, object] = field(default_factory=dict[str, object], hash=False)

    def __str__(self) -> str:
        return "".join(self.parts)

    def __contains__(self, text: str) -> bool:
        return text in str(self)

    def spans(self) -> Iterator[tuple[str, bool]]:
        """Yield each part, and whether it is code."""
        for position, part in enumerate(self.parts):
            yield part, position % 2 == 1

    def labeled(self, names: dict[int, str]) -> Remedy:
        """Return this remedy with tenants' names or keys in its prose. Code keeps their ids."""
        parts = (
            part if is_code else replace_hashed_ids(part, names) for part, is_code in self.spans()
        )
        return replace(self, parts=tuple(parts))

    def applied_by(self, action: Action | None, **arguments: object) -> Remedy:
        """Return this remedy with a button."""
        return replace(self, action=action, arguments=arguments)


def remedy(template: str, /, **values: object) -> Remedy:
    """Return a remedy from a translated text that has placeholders, and `code` in backticks.

    The values are filled in last, so a backtick in a name or a reason means nothing. In a command,
    they are quoted for a shell.
    """
    quoted = {
        name: quote(value) if isinstance(value, str) else value for name, value in values.items()
    }
    parts = template.split("`")
    return Remedy(
        tuple(part % (quoted if part.startswith("manage.py ") else values) for part in parts)
    )
