"""The shop's views: place orders, and show orders with the status of their jobs."""

from __future__ import annotations

from collections.abc import Iterable

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.views.decorators.http import require_GET, require_http_methods, require_POST

from django_pgjobs import Batch, get_job
from django_pgjobs.exceptions import JobNotFound
from django_pgjobs.models import ActiveJob, CompletedJob

from .checkout import check_out
from .forms import ImportForm, OrderForm
from .imports import start_import
from .jobs import export_orders, track_parcel, write_newsletter
from .models import Import, Merchant, Order
from .tasks import mail_export

#: How many orders the order list shows.
PAGE_SIZE = 100


@require_GET
def list_orders(request: HttpRequest) -> HttpResponse:
    """Show the latest orders with the status of their jobs."""
    latest = Order.objects.select_related("customer", "merchant").prefetch_related("lines")
    rows = _with_jobs(latest[:PAGE_SIZE])
    merchants = Merchant.objects.all()
    return render(request, "shop/orders.html", {"rows": rows, "merchants": merchants})


@require_GET
def show_order(request: HttpRequest, order_id: int) -> HttpResponse:
    """Show one order."""
    order = get_object_or_404(Order.objects.select_related("customer", "merchant"), pk=order_id)
    return render(request, "shop/order.html", {"row": _with_jobs([order])[0]})


@require_http_methods(["GET", "POST"])
def place_order(request: HttpRequest, slug: str) -> HttpResponse:
    """Show the order form, or place an order."""
    merchant = get_object_or_404(Merchant, slug=slug)
    form = OrderForm(request.POST or None, merchant=merchant)
    if request.method == "POST" and form.is_valid():
        return redirect(check_out(merchant, form.cleaned_data, form.basket))
    status = 400 if form.errors else 200
    context = {"form": form, "merchant": merchant}
    return render(request, "shop/place_order.html", context, status=status)


@require_POST
def export(request: HttpRequest, slug: str) -> HttpResponse:
    """Start a CSV export of a merchant's orders."""
    merchant = get_object_or_404(Merchant, slug=slug)
    job = export_orders.using(tenant=merchant.pk).enqueue(merchant_id=merchant.pk)
    # Keep the ID out of the URL, where a visitor could replace it with another job's ID.
    request.session["export"] = job.id
    return redirect("show-export")


@require_http_methods(["GET", "POST"])
def show_export(request: HttpRequest) -> HttpResponse:
    """Show the progress of the visitor's export, or email the finished export."""
    try:
        job = get_job(request.session["export"])
    except (KeyError, JobNotFound) as error:
        raise Http404("You have not requested an export.") from error
    if request.method == "POST" and job.status == "completed":
        mail_export.enqueue(job.id)
        return redirect("orders")
    return render(request, "shop/export.html", {"job": job})


@require_POST
def start_newsletter(request: HttpRequest, slug: str) -> HttpResponse:
    """Have the LLM write a merchant's newsletter."""
    merchant = get_object_or_404(Merchant, slug=slug)
    prompt = f"Write this week's newsletter for {merchant.name}."
    job = write_newsletter.using(tenant=merchant.pk).enqueue(prompt=prompt, tokens=500)
    request.session["newsletter"] = job.id
    return redirect("newsletter")


@require_GET
def show_newsletter(request: HttpRequest) -> HttpResponse:
    """Show the visitor's newsletter while it is being written."""
    return render(request, "shop/newsletter.html", {"job": request.session.get("newsletter")})


@require_POST
def track(request: HttpRequest, order_id: int) -> HttpResponse:
    """Start tracking a parcel. This uses Celery's calling API, as you might during a migration."""
    order = get_object_or_404(Order, pk=order_id)
    track_parcel.apply_async(kwargs={"order_id": order.pk}, countdown=60)
    return redirect(order)


@require_http_methods(["GET", "POST"])
def start(request: HttpRequest, slug: str) -> HttpResponse:
    """Show the import form, or start an import."""
    merchant = get_object_or_404(Merchant, slug=slug)
    form = ImportForm(request.POST or None, request.FILES or None)
    if request.method == "POST" and form.is_valid():
        return redirect(start_import(merchant, form.cleaned_data["file"]))
    status = 400 if form.errors else 200
    context = {"form": form, "merchant": merchant}
    return render(request, "shop/start_import.html", context, status=status)


@require_GET
def show_import(request: HttpRequest, import_id: int) -> HttpResponse:
    """Show an import's progress and its invalid lines."""
    shown = get_object_or_404(Import.objects.select_related("merchant"), pk=import_id)
    batch = Batch(shown.batch_id)
    progress = batch.progress()
    parts = CompletedJob.objects.filter(batch_id=shown.batch_id).order_by("id")
    errors = [error for part in parts for error in part.result or [part.error_message]]
    context = {
        "import": shown,
        "batch": batch,
        "progress": progress,
        "errors": [error for error in errors if error],
    }
    return render(request, "shop/import.html", context)


def _with_jobs(
    orders: Iterable[Order],
) -> list[dict[str, Order | ActiveJob | CompletedJob | None]]:
    """Return each order with its receipt job and its shipment job."""
    found = list(orders)
    ids = [pk for order in found for pk in (order.receipt_job, order.shipment_job)]
    jobs: dict[int | None, ActiveJob | CompletedJob] = {
        **ActiveJob.objects.in_bulk(ids),
        **CompletedJob.objects.in_bulk(ids),
    }
    return [
        {
            "order": order,
            "receipt": jobs.get(order.receipt_job),
            "shipment": jobs.get(order.shipment_job),
        }
        for order in found
    ]
