"""The shop's URLs."""

from __future__ import annotations

from django.urls import path

from . import refunds, views

urlpatterns = [
    path("", views.list_orders, name="orders"),
    path("orders/<int:order_id>/", views.show_order, name="order"),
    path("orders/<int:order_id>/track/", views.track, name="track"),
    path("orders/<int:order_id>/refund/", refunds.request_refund, name="request-refund"),
    path("refunds/<int:order_id>/", refunds.decide_refund, name="refund"),
    path("merchants/<slug:slug>/", views.place_order, name="place-order"),
    path("merchants/<slug:slug>/import/", views.start, name="start-import"),
    path("imports/<int:import_id>/", views.show_import, name="import"),
    path("merchants/<slug:slug>/export/", views.export, name="export"),
    path("export/", views.show_export, name="show-export"),
    path("merchants/<slug:slug>/newsletter/", views.start_newsletter, name="start-newsletter"),
    path("newsletter/", views.show_newsletter, name="newsletter"),
]
