"""The other jobs on a job's page: its dependencies, their graph, and links to those it names."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from django.contrib.admin import AdminSite
from django.http import HttpRequest
from django.utils.html import conditional_escape, format_html
from django.utils.safestring import SafeString, mark_safe
from django.utils.translation import gettext as _

from ...conf import get_connection
from ...models import ActiveJob, CompletedJob
from ...store.gates.chains import Dependency, list_chain
from ...store.gates.dependencies import Relative, list_relatives
from ...store.monitoring.transactions import read_only
from ..common.graphs import NODES_AT_MOST, Graph, Node, draw_graph
from ..common.links import admin_url
from .columns import state_badge
from .tables import visible_jobs

#: The number of dependencies listed, and the number of dependents.
_RELATIVES_SHOWN: Final = 20

_REFERENCE: Final = re.compile(r"(#[0-9]{1,18}\b)")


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

    direct: Sequence[ShownRelative]
    graph: Graph | None
    is_cut: bool


def read_relatives(
    site: AdminSite, request: HttpRequest, job: ActiveJob | CompletedJob
) -> Relatives | None:
    """Return the jobs that a job is linked to by ``after=``, or None if there are none."""
    connection = get_connection()
    with read_only(connection):
        links = list_relatives(connection, job.pk, limit=_RELATIVES_SHOWN)
        if not links:
            return None
        # The page of a batch has its own graph.
        is_member = job.batch_id not in {None, job.pk}
        chain = [] if is_member else list_chain(connection, job.pk, limit=NODES_AT_MOST)
    ids = {link.id for link in links} | {i for one in chain for i in (one.job_id, one.parent_id)}
    found: dict[int, Any] = {}
    for rows in visible_jobs(site, request).values():
        found |= {one.pk: one for one in rows.filter(pk__in=ids).only("job_name", "status")}

    def url_of(key: int, is_batch: bool) -> str:
        return admin_url(request, "jobbatch" if is_batch else job._meta.model_name, "change", key)

    direct = [
        ShownRelative(
            link,
            found[link.id].job_name if link.id in found else "",
            state_badge(found[link.id].status) if link.id in found else "",
            url_of(link.id, link.is_batch),
        )
        for link in links
    ]
    nodes = _nodes_of(chain, found, job.pk, url_of)
    return Relatives(direct, draw_graph(nodes) if nodes else None, len(nodes) >= NODES_AT_MOST)


def _nodes_of(
    chain: Collection[Dependency],
    found: Mapping[int, Any],
    current: int,
    url_of: Callable[[int, bool], str],
) -> list[Node]:
    batches = {one.parent_id for one in chain if one.is_batch}
    nodes = []
    # A job is enqueued after those it depends on, so ascending ids put parents first.
    for key in sorted({key for one in chain for key in (one.job_id, one.parent_id)}):
        name, text, state = _("Batch") if key in batches else _("Job"), f"#{key}", ""
        if job := found.get(key):
            name, state = job.job_name.rpartition(".")[2], job.status
            text = f"#{key} {job.get_status_display()}"
        parents = [one.parent_id for one in chain if one.job_id == key]
        url = url_of(key, key in batches)
        nodes.append(Node(key, parents, name, text, state, url, is_current=key == current))
    return nodes


def link_jobs(
    site: AdminSite, request: HttpRequest, job: ActiveJob | CompletedJob, texts: Iterable[str]
) -> Callable[[str], SafeString]:
    """Return a function that turns "#23" in one of ``texts`` into a link to that job.

    Only other unfinished jobs that the user may see are linked. A batch is written the same way,
    but never has the id of a job.
    """
    ids = {int(one[1:]) for text in texts for one in _REFERENCE.findall(text)} - {job.pk}
    jobs = visible_jobs(site, request).get(ActiveJob)
    known = [] if jobs is None or not ids else jobs.filter(pk__in=ids).values_list("pk", flat=True)
    links = {
        f"#{pk}": format_html(
            '<a href="{}">#{}</a>', admin_url(request, "activejob", "change", pk), pk
        )
        for pk in known
    }

    def linked(text: str) -> SafeString:
        parts = (links.get(part) or conditional_escape(part) for part in _REFERENCE.split(text))
        return mark_safe("".join(parts))  # noqa: S308 - each part is escaped

    return linked
