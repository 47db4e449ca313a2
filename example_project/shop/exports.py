"""Views for a merchant's export, with progress, cancel and download."""

from __future__ import annotations

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.views.decorators.http import require_GET, require_POST

from django_pgjobs import EnqueuedJob, get_jobs

from .jobs import export_orders
from .models import Export, Merchant


def _find_export(request: HttpRequest, slug: str) -> EnqueuedJob | None:
    # Job IDs can be guessed, so the ID comes from the session and not from the URL.
    job_id = request.session.get(f"export-{slug}")
    return get_jobs([job_id]).get(job_id) if job_id else None


@require_GET
def show_export(request: HttpRequest, slug: str) -> HttpResponse:
    """Show the progress of the visitor's export, or a link to its file."""
    merchant = get_object_or_404(Merchant, slug=slug)
    context = {"merchant": merchant, "job": _find_export(request, slug)}
    return render(request, "shop/export.html", context)


@require_POST
def start_export(request: HttpRequest, slug: str) -> HttpResponse:
    """Start an export. A second click finds the same job, because the job is unique."""
    merchant = get_object_or_404(Merchant, slug=slug)
    job = export_orders.using(tenant=merchant.pk).enqueue(merchant_id=merchant.pk)
    request.session[f"export-{slug}"] = job.id
    return redirect("export", slug)


@require_POST
def cancel_export(request: HttpRequest, slug: str) -> HttpResponse:
    """Cancel the visitor's export."""
    if job := _find_export(request, slug):
        job.cancel()
        del request.session[f"export-{slug}"]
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
