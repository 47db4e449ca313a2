from __future__ import annotations

from django.contrib import admin
from django.http import JsonResponse
from django.urls import include, path

from .jobs import SHIPPING
from .models import Order


def place_order(request, way):
    order = Order.objects.create(title="New")
    return JsonResponse({"order": order.pk, "job": SHIPPING[way].enqueue(order_id=order.pk).id})


urlpatterns = [
    path("order/<way>/", place_order),
    path("admin/", admin.site.urls),
    path("jobs/", include("django_pgjobs.urls")),
    path("silk/", include("silk.urls")),
    path("debug/", include("debug_toolbar.urls")),
]
