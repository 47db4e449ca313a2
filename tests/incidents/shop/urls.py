"""The pages on which a customer starts some work, watches it and cancels it."""

from __future__ import annotations

from django.http import HttpResponse
from django.middleware.csrf import get_token
from django.urls import path
from django.utils.html import format_html

from django_pgjobs import Batch, enqueue_batch, get_job, operations
from tests import urls
from tests.incidents.shop import unique_jobs
from tests.incidents.shop.jobs import import_part
from tests.incidents.shop.models import Order

_PAGE = """
<div id="content">
  <p id="state">{state}</p>
  <form method="post" action="?start">{token}<button>Start</button></form>
  <form method="post" action="?cancel">{token}<button>Cancel</button></form>
</div>
"""


def export(request, manner):
    if "start" in request.GET:
        handle = unique_jobs.export_orders.enqueue(is_attentive=manner == "attentive")
        request.session["export"] = handle.id
    if "export" not in request.session:
        return _render(request, "")
    if "cancel" in request.GET:
        get_job(request.session["export"]).cancel()
    latest = get_job(request.session["export"])
    is_done = latest.status == "completed"
    return _render(request, f"Download {latest.result}" if is_done else latest.status)


def order(request):
    placed, _ = Order.objects.get_or_create(pk=1)
    if "start" in request.GET:
        charge = unique_jobs.charge_order.enqueue(order_id=placed.pk)
        unique_jobs.ship_order.using(after=charge).enqueue(order_id=placed.pk)
        request.session["charge"] = charge.id
    elif "cancel" in request.GET:
        get_job(request.session["charge"]).cancel()
    return _render(request, f"Your order is {placed.status}")


def upload(request):
    if "start" in request.GET:
        parts = [import_part.prepare(number=number) for number in range(5)]
        batch = enqueue_batch(parts, on_success=unique_jobs.report_import.prepare())
        request.session["batch"] = batch.id
    if "batch" not in request.session:
        return _render(request, "")
    batch = Batch(request.session["batch"])
    if "cancel" in request.GET and hasattr(batch, "cancel"):
        batch.cancel()
    elif "cancel" in request.GET:
        operations.cancel_matching(operations.UnfinishedFilter(batch=batch.id))
    return _render(request, f"{batch.progress().completed} parts imported")


def _render(request, state):
    field = '<input type="hidden" name="csrfmiddlewaretoken" value="{}">'
    token = format_html(field, get_token(request))
    return HttpResponse(format_html(_PAGE, state=state, token=token))


urlpatterns = [
    *urls.urlpatterns,
    path("export/<manner>/", export),
    path("order/", order),
    path("upload/", upload),
]
