"""Views for a merchant's export, with progress, cancel and download."""

from __future__ import annotations

from secrets import token_hex

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.views.decorators.http import require_GET, require_POST

from django_pgjobs import EnqueuedJob, get_jobs

from .jobs import export_orders
from .models import Export, Merchant


def _identify(request: HttpRequest) -> str:
    """Return what stands for the visitor. With accounts, use ``request.user.pk``."""
    return str(request.session.setdefault("visitor", token_hex()))


def _find_export(request: HttpRequest, slug: str) -> EnqueuedJob | None:
    # Job IDs can be guessed, so the ID comes from the session and not from the URL.
    job_id = request.session.get(f"export-{slug}")
    return get_jobs([job_id]).get(job_id) if job_id else None


@require_GET
def show_export(request: HttpRequest, slug: str) -> HttpResponse:
    """Show the progress of the visitor's export, or a link to its file."""
    merchant = get_object_or_404(Merchant, slug=slug)
    # Start the session here, so that both posts of a double click have it.
    _identify(request)
    context = {"merchant": merchant, "job": _find_export(request, slug)}
    return render(request, "shop/export.html", context)


@require_POST
def start_export(request: HttpRequest, slug: str) -> HttpResponse:
    """Start an export. A second click finds the same job, and other visitors get their own."""
    merchant = get_object_or_404(Merchant, slug=slug)
    export = export_orders.using(tenant=merchant.pk, unique_key=_identify(request))
    job = export.enqueue(merchant_id=merchant.pk)
    request.session[f"export-{slug}"] = job.id
    return redirect("export", slug)


@require_POST
def cancel_export(request: HttpRequest, slug: str) -> HttpResponse:
    """Cancel the visitor's export, unless it has finished since the page was shown."""
    if job := _find_export(request, slug):
        job.cancel()
    return redirect("export", slug)


@require_GET
def download_export(request: HttpRequest, slug: str) -> HttpResponse:
    """Return the file of the visitor's export."""
    job = _find_export(request, slug)
    if job is None or job.status != "completed":
        raise Http404("You have no completed export.")
    export = get_object_or_404(Export, pk=job.result)
    return HttpResponse(
        # Excel needs the byte order mark to recognize UTF-8.
        export.content.encode("utf-8-sig"),
        content_type="text/csv; charset=utf-8",
        headers={"Content-Disposition": 'attachment; filename="orders.csv"'},
    )
