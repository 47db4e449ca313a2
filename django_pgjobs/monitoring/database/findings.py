"""The results of database checks, with the SQL that fixes what they find."""

from __future__ import annotations

from dataclasses import dataclass

from django.utils.formats import number_format

from ...utils.translation import gettext as _


@dataclass(frozen=True, slots=True)
class Step:
    """One step to fix a finding: its goal (``title``), side effects (``text``) and SQL."""

    title: str
    text: str
    sql: str


def configure_server(title: str, text: str, **values: str) -> Step:
    """Return a step that changes server settings. The values are SQL literals."""
    managed = _("A managed server doesn't allow ALTER SYSTEM: use your provider's settings.")
    commands = "".join(f"ALTER SYSTEM SET {name} = {value};\n" for name, value in values.items())
    return Step(title, f"{text} {managed}".lstrip(), f"{commands}SELECT pg_reload_conf();")


@dataclass(frozen=True, slots=True)
class Finding:
    """A database problem: a one-sentence summary, details, and the steps to fix it."""

    text: str
    detail: str
    steps: tuple[Step, ...] = ()
    #: The session's last query, which may contain private data.
    query: str = ""


@dataclass(frozen=True, slots=True)
class Check:
    """The result of one check.

    Attributes:
        id: a stable identifier that is never translated.
        name: what was checked.
        now: the current value.
        rule: the condition that produces a finding.
        findings: empty if the check passed.
    """

    id: str
    name: str
    now: str
    rule: str
    findings: tuple[Finding, ...] = ()


def format_number(count: float) -> str:
    """Format a number with thousands separators."""
    return number_format(count, force_grouping=True)
