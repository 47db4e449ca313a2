"""The explanation of an empty job list: what was searched for, where, and what to try next."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

from django.http import HttpRequest
from django.utils.http import urlencode
from django.utils.text import Truncator

from ...conf import get_settings, get_shards
from ...definitions.registry import registry
from ...models import ActiveJob, CompletedJob
from ...operations.access.tenants import tenant_scope
from ...operations.tenant_names import find_tenant_id
from ...parsing.suggestions import nearest
from ...utils.translation import gettext as _
from ..common.shards import with_shard
from ..common.tabs import tenants_url
from ..common.timeouts import with_timeout
from .filters import PERIODS, JobFilterForm, JobListFilter, known_queues
from .lists import find_states
from .paging import read_page
from .search import ID_LOOKUP, Search, Text


@dataclass(frozen=True, slots=True)
class Note:
    """A sentence of the explanation, optionally followed by a link."""

    text: str
    link: str = ""
    url: str = ""


def explain_empty(request: HttpRequest, form: JobFilterForm, tables: dict[Any, Any]) -> list[Note]:
    """Explain why a valid form found nothing in ``tables``, the jobs that the user may see."""
    search = form.wanted.search
    typed = form.data.get("q", "")
    notes = []
    if parts := search.describe():
        text = "; ".join(Truncator(part).chars(200) for part in parts)
        notes.append(Note(_("Searched for: %(terms)s.") % {"terms": text}))
    if filters := list(_describe_filters(form)):
        notes.append(Note(_("Searched only in: %(filters)s.") % {"filters": "; ".join(filters)}))
        unfiltered = replace(form.wanted, columns={}, period=None, wait="")
        if parts and (jobs := _find_first_match(tables, unfiltered)):
            text = _("Job #%(id)d (%(state)s) matches, but is outside this list.")
            (state,) = find_states(jobs[:1])
            text %= {"id": jobs[0].pk, "state": state.label}
            return [*notes, Note(text, _("Search all jobs"), _search_url(typed))]
    elif len(tables) > 1:
        notes.append(Note(_("Searched in unfinished and finished jobs.")))
    notes += [*_suggest(search, typed), *_describe_unsearched(request, form.wanted, tables)]
    may_be_tenant_name = get_settings().tenant_names and search.terms
    may_be_tenant = may_be_tenant_name or find_tenant_id(typed)
    if may_be_tenant and not search.columns and (url := tenants_url(request)):
        notes.append(
            Note(_("It may also be a tenant."), _("Search tenants"), url + _search_url(typed))
        )
    return [*notes, *_list_other_shards(request, search)]


def _find_first_match(tables: dict[Any, Any], job_filter: JobListFilter) -> list[Any]:
    page = with_timeout(lambda: read_page(tables, None, job_filter, position=None, size=1))
    return page.jobs if page else []


def _search_url(text: str) -> str:
    return f"?{urlencode({'q': text})}"


def _describe_filters(form: JobFilterForm) -> Iterator[str]:
    values = form.cleaned_data
    if form.state:
        yield _("State") + f": {form.state.label}"
    for name in ("queue", "job", "tenant", "since", "wait"):
        if values[name] not in {"", None}:
            value = PERIODS[values[name]][1] if name == "since" else values[name]
            yield f"{form[name].label}: {value}"


def _suggest(search: Search, typed: str) -> Iterator[Note]:
    """Yield the other things that the text may have meant."""
    for column, known_names in (
        ("job_name", sorted(registry.names)),
        ("queue_name", known_queues(())),
    ):
        name = search.columns.get(column)
        if name and name not in known_names:
            same_ending = (
                candidate
                for candidate in known_names
                if f".{candidate}".lower().endswith(f".{name}".lower())
            )
            if suggestion := next(same_ending, None) or nearest(name, known_names):
                text = _("Did you mean %(name)s?") % {"name": suggestion}
                # Replace the last occurrence of the name.
                corrected = suggestion.join(typed.rsplit(name, 1))
                yield Note(text, _("Search"), _search_url(corrected))
    if ID_LOOKUP in search.columns and len(search.columns) == 1 and search.has_only_columns:
        yield Note(
            _(
                "A job can't be found before its transaction commits, or after it was deleted or "
                "its retention period has ended."
            )
        )
    is_text = not search.columns and all(isinstance(term, Text) for term in search.terms)
    if not is_text and '"' not in typed:
        text = _("It may also be the value of an argument, or part of an error.")
        yield Note(text, _("Search for it as text"), _search_url(f'text:"{typed.strip()}"'))


def _describe_unsearched(
    request: HttpRequest, wanted: JobListFilter, tables: dict[Any, Any]
) -> Iterator[Note]:
    """Yield what the search could not look at."""
    if ActiveJob not in tables:
        yield Note(_("You don't have permission to view unfinished jobs."))
    if CompletedJob not in tables:
        yield Note(_("You don't have permission to view finished jobs."))
    if tenant_scope(request.user) is not None:
        yield Note(_("Only the jobs of your tenants were searched."))
    if wanted.search.terms and wanted.shows_payloads:
        yield Note(
            _("Encrypted arguments, arguments in files, results and logs are not searched.")
        )
    elif wanted.search.terms:
        yield Note(_("Searching arguments and error messages needs permission to view payloads."))


def _list_other_shards(request: HttpRequest, search: Search) -> Iterator[Note]:
    settings = get_settings()
    # The search for one id is sent to the job's shard.
    if settings.shards and len(search.columns.get(ID_LOOKUP, ())) != 1:
        for alias in get_shards():
            if alias != settings.database:
                text = _("Shard %(shard)s was not searched.") % {"shard": alias}
                yield Note(text, _("Search"), with_shard(f"?{request.GET.urlencode()}", alias))
