"""The shop's URLs."""

from __future__ import annotations

from django.urls import path

from . import exports, refunds, views

urlpatterns = [
    path("", views.list_orders, name="orders"),
    path("orders/<int:order_id>/", views.show_order, name="order"),
    path("orders/<int:order_id>/refund/", refunds.request_refund, name="request-refund"),
    path("refunds/<int:order_id>/", refunds.decide_refund, name="refund"),
    path("merchants/<slug:slug>/", views.place_order, name="place-order"),
    path("merchants/<slug:slug>/import/", views.upload_products, name="start-import"),
    path("imports/<int:import_id>/", views.show_import, name="import"),
    path("merchants/<slug:slug>/export/", exports.show_export, name="export"),
    path("merchants/<slug:slug>/export/start/", exports.start_export),
    path("merchants/<slug:slug>/export/cancel/", exports.cancel_export),
    path("merchants/<slug:slug>/export/download/", exports.download_export),
    path("merchants/<slug:slug>/newsletter/", views.start_newsletter, name="start-newsletter"),
    path("newsletter/", views.show_newsletter, name="newsletter"),
]
