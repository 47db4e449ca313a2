"""What a job's page links to: its schedule, dependencies, clones and the jobs that it names."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from django.contrib.admin import AdminSite
from django.db.models import Q
from django.http import HttpRequest
from django.utils.html import conditional_escape, format_html
from django.utils.safestring import SafeString, mark_safe

from ...conf import get_connection
from ...models import ActiveJob, AuditEntry, CompletedJob, CronSchedule
from ...models.internal import JobDependency
from ...models.jobs import BaseJob
from ...schema.job_meta import SCHEDULE
from ...states import JobStatus
from ...store.gates.chains import ChainLink, list_chain
from ...store.monitoring.server import read_only
from ...utils.translation import gettext as _
from ..common.graphs import NODES_AT_MOST, Graph, Node, draw_graph
from ..common.links import admin_url
from ..common.pagers import Paged, Pager
from ..common.timeouts import with_timeout
from .columns import state_badge
from .tables import visible_jobs, visible_rows

#: Dependencies and dependents per page.
_RELATIVES_SHOWN: Final = 40

_CLONES_SHOWN: Final = 10

#: A job's id in a sentence, such as "#23".
_REFERENCE: Final = re.compile(r"(#[0-9]{1,18}\b)")


@dataclass(frozen=True, slots=True)
class Relative:
    """A job or batch that a job depends on, or a job that depends on it."""

    id: int
    is_batch: bool
    is_parent: bool


@dataclass(frozen=True, slots=True)
class ShownRelative:
    """A dependency or dependent. Its name and state are empty if the user may not see it."""

    link: Relative
    name: str
    badge: str
    url: str


@dataclass(frozen=True, slots=True)
class Relatives:
    """A job's direct relatives, and the graph of its chain unless it is in a batch.

    Attributes:
        is_cut: whether the chain may have more jobs than the graph shows.
    """

    direct: Paged[ShownRelative]
    graph: Graph | None
    is_cut: bool


def find_schedule(
    site: AdminSite, request: HttpRequest, job: ActiveJob | CompletedJob
) -> CronSchedule | None:
    """Return the schedule that enqueued a job, if it still exists and the user may see it."""
    name = (job.meta or {}).get(SCHEDULE)
    rows = visible_rows(site, request, CronSchedule)
    if rows is None or not name:
        return None
    return rows.filter(name=name, tenant_id=job.tenant_id).only("name").first()


def find_clones(job: BaseJob, tenants: frozenset[int] | None) -> list[int]:
    """Return the newest clones of a dead or cancelled job, whose work a retry would repeat.

    ``tenants`` are those that the user may see; None means all. A clone may have another tenant.
    """
    if job.status not in {JobStatus.DEAD, JobStatus.CANCELLED}:
        return []
    # The subject has an index.
    entries = AuditEntry.objects.filter(subject=job.job_name, act="clone job", details__of=job.pk)
    if tenants is not None:
        entries = entries.filter(tenants__within=sorted(tenants))
    ids = entries.order_by("-pk").values_list("details__ids__0", flat=True)[:_CLONES_SHOWN]
    return with_timeout(lambda: sorted(ids)) or []


def read_relatives(
    site: AdminSite, request: HttpRequest, job: ActiveJob | CompletedJob
) -> Relatives | None:
    """Return the jobs that a job is linked to by ``after=``, or None if there are none."""
    connection = get_connection()
    with read_only(connection):
        links = _read_links(request, job.pk)
        if not (links or links.previous):
            return None
        # The page of a batch has its own graph.
        is_member = job.batch_id not in {None, job.pk}
        chain = [] if is_member else list_chain(connection, job.pk, limit=NODES_AT_MOST)
    ids = {link.id for link in links}
    ids = ids | {job_id for edge in chain for job_id in (edge.job_id, edge.parent_id)}
    jobs_by_id: dict[int, Any] = {}
    for rows in visible_jobs(site, request).values():
        jobs_by_id |= {row.pk: row for row in rows.filter(pk__in=ids).only("job_name", "status")}

    def page_url(key: int, is_batch: bool) -> str:
        return admin_url(request, "jobbatch" if is_batch else job._meta.model_name, "change", key)

    def show(link: Relative) -> ShownRelative:
        url = page_url(link.id, link.is_batch)
        if related := jobs_by_id.get(link.id):
            return ShownRelative(link, related.job_name, state_badge(related.status), url)
        return ShownRelative(link, name="", badge="", url=url)

    direct = links.with_rows(map(show, links))
    nodes = _build_nodes(chain, jobs_by_id, job.pk, page_url)
    graph = draw_graph(nodes) if nodes else None
    return Relatives(direct, graph, is_cut=len(nodes) >= NODES_AT_MOST)


def _read_links(request: HttpRequest, job_id: int) -> Paged[Relative]:
    """Return a page of a job's parents, followed by its dependents, whose ids are higher."""
    rows = JobDependency.objects.filter(Q(job_id=job_id) | Q(parent_id=job_id)).only("is_batch")
    page = Pager(request, _RELATIVES_SHOWN, "relatives").read(rows.order_by("job_id", "parent_id"))
    return page.with_rows(
        Relative(row.parent_id, is_batch=row.is_batch, is_parent=True)
        if row.job_id == job_id
        else Relative(row.job_id, is_batch=False, is_parent=False)
        for row in page
    )


def _build_nodes(
    chain: Collection[ChainLink],
    jobs_by_id: Mapping[int, Any],
    current: int,
    page_url: Callable[[int, bool], str],
) -> list[Node]:
    batches = {edge.parent_id for edge in chain if edge.is_batch}
    nodes = []
    # A job is enqueued after those it depends on, so ascending ids put parents first.
    for key in sorted({key for edge in chain for key in (edge.job_id, edge.parent_id)}):
        name = _("Batch") if key in batches else _("Job")
        text = f"#{key}"
        state = ""
        if job := jobs_by_id.get(key):
            name = job.job_name.rpartition(".")[2]
            state = job.status
            text = f"#{key} {job.get_status_display()}"
        parents = [edge.parent_id for edge in chain if edge.job_id == key]
        url = page_url(key, key in batches)
        nodes.append(Node(key, parents, name, text, state, url, is_current=key == current))
    return nodes


def link_jobs(
    site: AdminSite, request: HttpRequest, job: ActiveJob | CompletedJob, texts: Iterable[str]
) -> Callable[[str], SafeString]:
    """Return a function that turns "#23" in one of ``texts`` into a link to that job.

    Only other jobs in the same table are linked, and only those that the user may see. A batch is
    written the same way, but never has the id of a job.
    """
    mentioned = {int(reference[1:]) for text in texts for reference in _REFERENCE.findall(text)}
    ids = mentioned - {job.pk}
    jobs = visible_jobs(site, request).get(type(job))
    visible_ids = (
        [] if jobs is None or not ids else jobs.filter(pk__in=ids).values_list("pk", flat=True)
    )
    links = {
        f"#{pk}": format_html(
            '<a href="{}">#{}</a>', admin_url(request, job._meta.model_name, "change", pk), pk
        )
        for pk in visible_ids
    }

    def linked(text: str) -> SafeString:
        parts = (links.get(part) or conditional_escape(part) for part in _REFERENCE.split(text))
        return mark_safe("".join(parts))  # noqa: S308 - each part is escaped

    return linked
