"""Views for refunds. A customer asks, and a staff member's decision is a message to the job."""

from __future__ import annotations

from contextlib import suppress

from django.contrib.auth.decorators import permission_required
from django.core.exceptions import BadRequest
from django.db import transaction
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.views.decorators.http import require_http_methods, require_POST

from django_pgjobs import get_job
from django_pgjobs.exceptions import JobNotFound

from .jobs import refund_order
from .models import Order, Refund


@require_POST
@transaction.atomic
def request_refund(request: HttpRequest, order_id: int) -> HttpResponse:
    """Start the refund of an order, unless it already has one."""
    order = get_object_or_404(Order, pk=order_id)
    refund, is_new = Refund.objects.get_or_create(order=order)
    if is_new:
        # A job has no request, so the link for its email is built here.
        url = request.build_absolute_uri(refund.get_absolute_url())
        job = refund_order.using(tenant=order.merchant_id).enqueue(order_id=order.pk, url=url)
        refund.job_id = job.id
        refund.save()
    return redirect(order)


@require_http_methods(["GET", "POST"])
@permission_required("shop.change_refund", login_url="admin:login")
def decide_refund(request: HttpRequest, order_id: int) -> HttpResponse:
    """Show a refund, or approve or reject it."""
    refund = get_object_or_404(Refund, pk=order_id)
    if request.method != "POST":
        return render(request, "shop/refund.html", {"refund": refund})
    decision = request.POST.get("decision", "")
    if decision not in Refund.Decision.values:
        raise BadRequest('The decision must be "yes" or "no".')
    # The message and its record commit together. A second decision, or a late one, is refused.
    with suppress(JobNotFound), transaction.atomic():
        if get_job(refund.job_id).send("decision", decision):
            refund.decision = decision
            refund.decided_by = request.user.get_username()
            refund.save(update_fields=["decision", "decided_by"])
            return redirect(refund)
    refund.refresh_from_db()
    context = {"refund": refund, "error": "This refund is no longer waiting for a decision."}
    return render(request, "shop/refund.html", context, status=409)
