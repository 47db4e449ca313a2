"""The ModelAdmin base classes of all our admin pages.

- ``GuardedAdmin`` limits a user to their tenants, and rejects invalid ids and unknown filters.
- ``ExtraPagesAdmin`` adds extra pages below the list, such as confirmations.
- ``ReadOnlyAdmin`` is for rows that nobody edits in the admin, such as jobs and workers.
- ``ListPage`` has its own template in place of Django's change list.
- ``ConfigAdmin`` is for rows that operators edit, and records each change in the audit log.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from datetime import MAXYEAR, MINYEAR, datetime, timedelta
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, ClassVar, Final, cast

from django import forms
from django.contrib import admin, messages
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.contrib.admin.utils import unquote
from django.contrib.admin.widgets import AdminTextInputWidget
from django.core.exceptions import PermissionDenied, ValidationError
from django.db import connections, models, transaction
from django.http import HttpRequest, HttpResponse, HttpResponseBadRequest, HttpResponseRedirect
from django.template.response import TemplateResponse
from django.urls import URLPattern, path
from django.utils.text import Truncator, capfirst

from ...conf import get_settings
from ...definitions.definition import is_text
from ...operations.access.actors import is_in_tenant_scope
from ...operations.access.audit import audit_origin, record
from ...operations.access.tenants import filter_by_tenants, may_access_tenant, tenant_scope
from ...shards import shard_of_tenant
from ...store.connections.hidden_values import bound_on_server
from ...utils.translation import gettext as _
from ...utils.translation import gettext_lazy
from .edits import ChangeFormMixin, lock_row
from .fields import IntegerField, TenantIdInput
from .links import admin_url
from .repeats import act_once
from .shards import SHARD_PARAMETER, View, redirect_on_standby, run_on_requested_shard

if TYPE_CHECKING:
    Admin = admin.ModelAdmin[Any]
else:
    Admin = admin.ModelAdmin

VIEW_PAYLOAD: Final = "django_pgjobs.view_payload"

#: The range of the type bigint.
BIGINT: Final = range(-(2**63), 2**63)

#: PostgreSQL rejects UTC offsets of this size or more.
_UTC_OFFSET_LIMIT: Final = timedelta(hours=16)

#: Only the pages of limits read these fields.
_LIMIT_FIELDS: Final = ("concurrency", "per_period")

#: The request parameters that take one value, besides model fields and job arguments. Other names
#: are not checked, because a project's subclass may add filters and actions that take several.
SINGLE_VALUE_PARAMETERS: Final = frozenset(
    {
        *(SHARD_PARAMETER, "id", "action", "q", "after", "before", "period", "claim"),
        *("job", "queue", "tenant", "batch", "status", "fingerprint", "since", "until"),
        *("reason", "at", "pace", "rate", "stops", "to_job", "to_queue", "priority", "step"),
        *("key", "value", "what", "who", "resume", "all", "error_classes", "fault", "run_hooks"),
        *("skip_hooks", "wait"),
        *("max_concurrent_jobs", "max_enqueue_per_minute", "priority_boost", "quota_weight"),
        *_LIMIT_FIELDS,
    }
)


def may_see_payloads(request: HttpRequest) -> bool:
    """Return whether the user may see payloads, results, error messages and tracebacks."""
    return request.user.has_perm(VIEW_PAYLOAD)


def reason_field(*, required: bool) -> forms.CharField:
    """Return the field that asks why the user takes an action."""
    return forms.CharField(
        label=gettext_lazy("Reason"),
        help_text=gettext_lazy("Saved in the audit log."),
        required=required,
        max_length=1_000,
        widget=forms.TextInput(attrs={"size": 60}),
    )


class GuardedAdmin(Admin):
    """A ModelAdmin that can't be filtered by columns that it doesn't show.

    Django lets anyone who can view a list filter it by any local field, so
    ``?payload__token__startswith=a`` would reveal a hidden payload one letter at a time.
    """

    show_full_result_count = False
    # Facets would count the rows for every filter choice.
    show_facets = admin.ShowFacets.NEVER
    list_per_page = 100
    list_max_show_all = 0
    # These wrap Django's own templates in our layout. See _layout_context().
    change_list_template = "pgjobs/page.html"
    change_form_template = "pgjobs/form.html"
    object_history_template = "pgjobs/form.html"
    delete_confirmation_template = "pgjobs/form.html"
    formfield_overrides: ClassVar[Any] = {
        models.TextField: {"widget": AdminTextInputWidget},
        models.IntegerField: {"form_class": IntegerField},
        models.BigIntegerField: {"form_class": IntegerField},
    }

    @property
    def urls(self) -> list[URLPattern]:
        """The URL patterns, with each view running on the shard that its request names."""
        patterns = []
        for url in self.get_urls():
            # From the innermost wrapper to the outermost.
            view = _with_audit_origin(url.callback)
            view = act_once(self, view)
            view = redirect_on_standby(view)
            view = run_on_requested_shard(self, view)
            view = reject_repeated_parameters(self, view)
            patterns.append(URLPattern(url.pattern, view, url.default_args, url.name))
        return patterns

    def formfield_for_dbfield(
        self, db_field: models.Field[Any, Any], request: HttpRequest, **kwargs: Any
    ) -> forms.Field | None:
        """Let a tenant be entered by its name or its UUID too."""
        if db_field.name == "tenant_id":
            form_class = partial(TenantIdInput, among=tenant_scope(request.user))
            kwargs = {"form_class": form_class, "widget": AdminTextInputWidget, **kwargs}
        return super().formfield_for_dbfield(db_field, request, **kwargs)

    def get_queryset(self, request: HttpRequest) -> models.QuerySet[Any]:
        """Return the rows of the tenants that the user is limited to."""
        rows: models.QuerySet[Any] = super().get_queryset(request)
        has_tenant_column = any(field.name == "tenant_id" for field in self.opts.fields)
        return filter_by_tenants(rows, tenant_scope(request.user)) if has_tenant_column else rows

    def has_view_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        """Also hide data that all tenants share from users who are limited to some tenants."""
        return super().has_view_permission(request, obj) and self._is_in_tenant_scope(request)

    def require_view(self, request: HttpRequest) -> None:
        """Raise PermissionDenied unless the user may view these rows."""
        if not self.has_view_permission(request):
            raise PermissionDenied

    def has_add_permission(self, request: HttpRequest) -> bool:
        return super().has_add_permission(request) and self._is_in_tenant_scope(request)

    def has_change_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        return super().has_change_permission(request, obj) and self._is_in_tenant_scope(request)

    def has_delete_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        return super().has_delete_permission(request, obj) and self._is_in_tenant_scope(request)

    def _is_in_tenant_scope(self, request: HttpRequest) -> bool:
        """Return False if all tenants share this model, and the user is limited to some."""
        return is_in_tenant_scope(request.user, f"view_{self.opts.model_name}")

    def lookup_allowed(self, lookup: str, value: Any, request: HttpRequest | None = None) -> bool:
        """Allow the page's own filters and nothing else."""
        filters = self.get_list_filter(request) if request else self.list_filter
        return any(lookup == getattr(one, "parameter_name", None) for one in filters or ())

    def changelist_view(self, request: HttpRequest, extra_context: Any = None) -> Any:
        """Show the list with the plural name of the model as its title."""
        context = {
            "title": capfirst(self.opts.verbose_name_plural),
            "admin_template": "admin/change_list.html",
        }
        return super().changelist_view(request, context | (extra_context or {}))

    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        """Show the form with the object's name as its title."""
        context |= self._layout_context(request, "admin/change_form.html")
        if context.get("subtitle"):
            context |= {"title": context["subtitle"], "subtitle": None}
        return super().render_change_form(request, context, *args, **kwargs)

    def history_view(self, request: HttpRequest, object_id: str, extra_context: Any = None) -> Any:
        """Show Django's history page in our layout."""
        layout = self._layout_context(request, "admin/object_history.html")
        return super().history_view(request, object_id, layout | (extra_context or {}))

    def delete_view(self, request: HttpRequest, object_id: str, extra_context: Any = None) -> Any:
        """Show Django's delete confirmation in our layout."""
        layout = self._layout_context(request, "admin/delete_confirmation.html")
        return super().delete_view(request, object_id, layout | (extra_context or {}))

    def _layout_context(self, request: HttpRequest, template: str) -> dict[str, Any]:
        """Return the context that wraps one of Django's admin templates in our layout."""
        return {"admin_template": template, "parents": [self.crumb(request)]}

    def crumb(self, request: HttpRequest) -> tuple[str, str]:
        """Return the list's title and URL, for the breadcrumbs of the pages below it."""
        title = str(capfirst(self.opts.verbose_name_plural))
        return title, admin_url(request, self.opts.model_name)

    def get_object(
        self, request: HttpRequest, object_id: str, from_field: str | None = None
    ) -> Any:
        """Return the object, or None if it doesn't exist or the id is invalid."""
        if not is_valid_pk(self.model, object_id):
            return None
        return super().get_object(request, object_id, from_field)

    def response_action(
        self, request: HttpRequest, queryset: models.QuerySet[Any], *args: Any, **kwargs: Any
    ) -> Any:
        """Reject a selection that contains invalid primary keys."""
        selected = request.POST.getlist(ACTION_CHECKBOX_NAME)
        if not all(is_valid_pk(self.model, key) for key in selected):
            self.message_user(request, _("That selection is invalid."), messages.ERROR)
            return None
        return super().response_action(request, queryset, *args, **kwargs)


class ExtraPagesAdmin(GuardedAdmin):
    """A ModelAdmin with extra pages at URLs below its list."""

    #: The extra pages by name, each with a function that returns its view. See ``admin.lazy``.
    pages: ClassVar[Mapping[str, Callable[[], View]]] = {}

    #: Which of Django's own pages to keep, such as "changelist". Empty keeps all of them.
    django_pages: ClassVar[tuple[str, ...]] = ()

    def get_urls(self) -> list[URLPattern]:
        """Return the URLs of the extra pages, followed by Django's."""
        extra_urls = [
            path(f"{name}/", self._guarded(find_view), name=f"{self._url_prefix}_{name}")
            for name, find_view in self.pages.items()
        ]
        names = {f"{self._url_prefix}_{name}" for name in self.django_pages}
        return [
            *extra_urls,
            *(url for url in super().get_urls() if not names or url.name in names),
        ]

    def render(
        self, request: HttpRequest, template: str, *, title: Any, **context: Any
    ) -> TemplateResponse:
        """Render a page whose template extends ``pgjobs/page.html``."""
        request.current_app = self.admin_site.name
        common = {
            **self.admin_site.each_context(request),
            "title": title,
            "opts": self.opts,
            "parents": [self.crumb(request)],
        }
        return TemplateResponse(request, template, common | context)

    def redirect_from_missing(self, request: HttpRequest, key: str) -> HttpResponse:
        """Lead to the list, and say that a row is gone. So is one that the user may not see."""
        name = f"{capfirst(self.opts.verbose_name)} {Truncator(key).chars(200)}"
        text = _("%(name)s no longer exists.") % {"name": name}
        self.message_user(request, text, messages.WARNING)
        return HttpResponseRedirect(admin_url(request, self.opts.model_name))

    @property
    def _url_prefix(self) -> str:
        return f"{self.opts.app_label}_{self.opts.model_name}"

    def _guarded(self, find_view: Callable[[], View]) -> Callable[..., Any]:
        """Return a view for an extra page, behind the admin's login check.

        ``find_view`` is only called during a request, so that the page's module isn't imported at
        startup.
        """

        def view(request: HttpRequest, **url_args: Any) -> HttpResponse:
            return find_view()(self, request, **url_args)

        guarded: Any = self.admin_site.admin_view(view)
        # Django sets this on its own views too. ``links`` uses it to find the admin site.
        guarded.model_admin = self
        return cast("View", guarded)


class ReadOnlyAdmin(ExtraPagesAdmin):
    """An admin for rows that only workers and the maintenance process write."""

    def has_add_permission(self, request: HttpRequest) -> bool:
        return False

    def has_change_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        return False

    def has_delete_permission(self, request: HttpRequest, obj: Any = None) -> bool:
        return False


class ListPage(ExtraPagesAdmin):
    """A list with its own template. Admin actions are posted to it as usual."""

    #: Extends ``pgjobs/page.html``.
    list_template: str

    def changelist_view(self, request: HttpRequest, extra_context: Any = None) -> Any:
        """Show the list, or run an action."""
        if request.method == "POST":
            return super().changelist_view(request, extra_context)
        self.require_view(request)
        context = {
            "title": capfirst(self.opts.verbose_name_plural),
            "parents": (),
            **self.read(request),
            **(extra_context or {}),
        }
        response: HttpResponse = self.render(request, self.list_template, **context)
        return response

    def read(self, request: HttpRequest) -> dict[str, Any]:
        """Return the template context."""
        raise NotImplementedError


class ReadOnlyListPage(ReadOnlyAdmin, ListPage):
    """A list in which each row has a read-only page."""

    row_template: str

    def change_view(
        self,
        request: HttpRequest,
        object_id: str,
        form_url: str = "",
        extra_context: dict[str, Any] | None = None,
    ) -> HttpResponse:
        """Show a row."""
        if request.method == "POST" or not self.has_view_permission(request):
            raise PermissionDenied
        row = self.get_object(request, unquote(object_id))
        if row is None:
            return self.redirect_from_missing(request, unquote(object_id))
        if not self.has_view_permission(request, row):
            raise PermissionDenied
        context = self.read_row(request, row) | (extra_context or {})
        return self.render(request, self.row_template, **context)

    def read_row(self, request: HttpRequest, row: Any) -> dict[str, Any]:
        """Return the template context of a row, including the title."""
        raise NotImplementedError


class ConfigAdmin(GuardedAdmin):
    """An admin for editable rows. It writes to the job database, whatever the routers say."""

    #: Whether ``save_model()`` writes to all shards.
    is_on_all_shards: ClassVar[bool] = False

    def changeform_view(
        self, request: HttpRequest, object_id: str | None = None, *args: Any, **kwargs: Any
    ) -> Any:
        """Read, validate and save a changed row under its lock."""
        with self.lock_if_posted(request, unquote(object_id or "")):
            return super().changeform_view(request, object_id, *args, **kwargs)

    def lock_if_posted(self, request: HttpRequest, key: str) -> AbstractContextManager[None]:
        """Return a context manager that locks the row whose form is being saved, if any."""
        if request.method == "POST" and key and is_valid_pk(self.model, key):
            return lock_row(self.model, key, is_on_all_shards=self.is_on_all_shards)
        return nullcontext()

    def get_form(
        self, request: HttpRequest, obj: Any = None, change: bool = False, **kwargs: Any
    ) -> Any:
        """Return a form that checks the tenant before uniqueness, which would leak other rows."""
        form: Any = super().get_form(request, obj, change, **kwargs)

        class OwnForm(form):  # type: ignore[misc]
            def clean(self) -> Any:
                self._check_tenant()
                values = super().clean()
                # Check again: cleaning a schedule may take its tenant from the job's arguments.
                self._check_tenant()
                return values

            def _check_tenant(self) -> None:
                if "tenant_id" in self.cleaned_data:
                    _require_own(request, self.cleaned_data["tenant_id"])

        is_merged = obj is None or issubclass(OwnForm, ChangeFormMixin)
        return OwnForm if is_merged else type("ChangeForm", (ChangeFormMixin, OwnForm), {})

    def get_changeform_initial_data(self, request: HttpRequest) -> dict[str, Any]:
        """Start with the tenant of a limited user, or with none if they have several."""
        initial: dict[str, Any] = super().get_changeform_initial_data(request)
        if (user_tenants := tenant_scope(request.user)) is not None:
            initial.setdefault("tenant_id", min(user_tenants) if len(user_tenants) == 1 else None)
        return initial

    def save_model(
        self, request: HttpRequest, obj: Any, form: forms.ModelForm[Any], change: bool
    ) -> None:
        """Save only the changed fields, since the maintenance process may have updated others."""
        if hasattr(obj, "tenant_id"):
            _require_own(request, obj.tenant_id)
        save_options = {"update_fields": self.written_fields(form)} if change else {}
        # Leave out a schedule's payload: not everyone who can read the audit log may see payloads.
        audited_values = {
            name: "…" if name == "payload" else str(form.cleaned_data[name])
            for name in form.changed_data
            if name != "reason"
        }
        alias = get_settings().database
        with transaction.atomic(using=alias), bound_on_server(connections[alias]):
            obj.save(using=get_settings().database, **save_options)
            record(
                request.user,
                f"change {self.opts.verbose_name_raw}",
                str(obj),
                tenants=_audited_tenants(obj),
                reason=form.cleaned_data.get("reason", ""),
                details=audited_values,
            )
        tenant = getattr(obj, "tenant_id", None)
        if tenant and (home := shard_of_tenant(tenant)) != alias:
            text = _("Tenant %(tenant)s is on shard %(shard)s, so this has no effect.")
            self.message_user(request, text % {"tenant": tenant, "shard": home}, messages.WARNING)
        elif get_settings().shards:
            self.message_user(
                request, _("This applies only to shard %(shard)s.") % {"shard": alias}
            )

    def written_fields(self, form: forms.ModelForm[Any]) -> list[str]:
        """Return the fields to write when a row is changed."""
        return [name for name in form.changed_data if name != "reason"]

    def values_for_all_shards(self, form: forms.ModelForm[Any]) -> dict[str, Any]:
        """Return the changed values, or all values if none changed.

        If a shard was down the first time, the user saves the form again without changing it.
        That must still update the shard.
        """
        values = {name: value for name, value in form.cleaned_data.items() if name != "reason"}
        changed = {name: values[name] for name in values if name in form.changed_data}
        return changed or values

    def delete_model(self, request: HttpRequest, obj: Any) -> None:
        with transaction.atomic(using=get_settings().database):
            action = f"delete {self.opts.verbose_name_raw}"
            record(request.user, action, str(obj), tenants=_audited_tenants(obj))
            obj.delete(using=get_settings().database)

    def delete_queryset(self, request: HttpRequest, queryset: models.QuerySet[Any]) -> None:
        """Delete the selected rows one by one, each with an entry in the audit log."""
        for obj in queryset:
            self.delete_model(request, obj)


def _require_own(request: HttpRequest, tenant: int | None) -> None:
    if not may_access_tenant(request.user, tenant):
        raise PermissionDenied(_("You don't have access to this tenant."))


def _with_audit_origin(view: View) -> View:
    """Wrap a view so that the audit log records the client's IP address."""

    @wraps(view)
    def traced(request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        # Any client can forge X-Forwarded-For, and only the project knows which proxies to trust.
        address = request.META.get("REMOTE_ADDR")
        with audit_origin(f"admin, {address}" if address else "admin"):
            return view(request, *args, **kwargs)

    return traced


def _audited_tenants(row: models.Model) -> list[int] | None:
    tenant = getattr(row, "tenant_id", None)
    return None if tenant is None else [tenant]


def is_storable(value: Any) -> bool:
    """Return whether a value is safe in a query: no NUL, no number or time out of range."""
    if isinstance(value, datetime):
        offset = abs(value.utcoffset() or timedelta(0))
        return MINYEAR < value.year < MAXYEAR and offset < _UTC_OFFSET_LIMIT
    if isinstance(value, int):
        return value in BIGINT
    return value == "" or is_text(str(value), sys.maxsize)


def is_valid_pk(model: type[models.Model], text: str) -> bool:
    """Return whether ``text`` is a valid primary key for ``model``."""
    try:
        return is_storable(model._meta.pk.to_python(text))
    except ValidationError:
        return False


def reject_repeated_parameters(page: admin.ModelAdmin[Any], view: View) -> View:
    """Wrap a view so that it rejects several values for a field that takes one, with status 400.

    Django would use the last value, so ``tenant=7&tenant=`` would select the jobs of every tenant.
    """

    @wraps(view)
    def checked(request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        for name, values in (*request.GET.lists(), *request.POST.lists()):
            if len(set(values)) > 1 and _takes_one_value(page, name):
                text = _("Send only one value for %(name)s.") % {"name": name[:100]}
                return HttpResponseBadRequest(text, content_type="text/plain; charset=utf-8")
        return view(request, *args, **kwargs)

    return checked


def _takes_one_value(page: admin.ModelAdmin[Any], name: str) -> bool:
    """Return whether the request parameter ``name`` takes only one value on this admin's pages."""
    if name == "id":
        # Bulk actions take the id of each selected job.
        return page.opts.model_name not in {"activejob", "completedjob"}
    if name == "action" and page.actions_on_bottom:
        # The action menus above and below the list each send a value.
        return False
    is_column = any(field.name == name for field in page.opts.fields)
    if name in _LIMIT_FIELDS:
        return is_column or page.opts.model_name == "limit"
    return is_column or name in SINGLE_VALUE_PARAMETERS or name.startswith("arg-")
