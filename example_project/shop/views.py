"""The shop's views: orders with the status of their jobs, imports and newsletters.

The shop has no accounts, so every visitor can act as any customer or merchant. In your own site,
each view must check that the order, import or merchant belongs to ``request.user``.
"""

from __future__ import annotations

from collections.abc import Iterable

from django.core.paginator import Paginator
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.views.decorators.http import require_GET, require_http_methods, require_POST

from django_pgjobs import Batch, get_job, get_jobs
from django_pgjobs.exceptions import JobNotFound

from .checkout import check_out
from .forms import ImportForm, OrderForm
from .imports import start_import
from .jobs import write_newsletter
from .models import Import, Merchant, Order

#: How many orders or products a page shows.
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
    page = Paginator(merchant.products.all(), PAGE_SIZE).get_page(request.GET.get("page"))
    form = OrderForm(request.POST or None, merchant=merchant, page=page)
    if request.method == "POST" and form.is_valid():
        return redirect(check_out(merchant, form.cleaned_data, form.basket, key=form.key))
    status = 400 if form.errors else 200
    context = {"form": form, "merchant": merchant, "page": page}
    return render(request, "shop/place_order.html", context, status=status)


@require_POST
def start_newsletter(request: HttpRequest, slug: str) -> HttpResponse:
    """Have the LLM draft a merchant's newsletter."""
    merchant = get_object_or_404(Merchant, slug=slug)
    prompt = f"Write this week's newsletter for {merchant.name}."
    job = write_newsletter.using(tenant=merchant.pk).enqueue(prompt=prompt, tokens=500)
    request.session["newsletter"] = job.id
    return redirect("newsletter")


@require_GET
def show_newsletter(request: HttpRequest) -> HttpResponse:
    """Show the visitor's newsletter while it is being written."""
    try:
        job = get_job(request.session["newsletter"])
    except (KeyError, JobNotFound) as error:
        raise Http404("You have no newsletter.") from error
    return render(request, "shop/newsletter.html", {"job": job})


@require_http_methods(["GET", "POST"])
def upload_products(request: HttpRequest, slug: str) -> HttpResponse:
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
    """Show an import's progress, and then its outcome."""
    shown = get_object_or_404(Import.objects.select_related("merchant"), pk=import_id)
    return render(request, "shop/import.html", {"import": shown, "batch": Batch(shown.batch_id)})


def _with_jobs(orders: Iterable[Order]) -> list[dict[str, object]]:
    """Return each order with its receipt job and its shipment job, if they are in the history."""
    found = list(orders)
    jobs = get_jobs(pk for order in found for pk in (order.receipt_job, order.shipment_job))
    return [
        {
            "order": order,
            "receipt": order.receipt_job and jobs.get(order.receipt_job),
            "shipment": order.shipment_job and jobs.get(order.shipment_job),
        }
        for order in found
    ]
