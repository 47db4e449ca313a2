"""``manage.py pgjobs_tenant``: show, cap, weight or offboard one tenant."""

from __future__ import annotations

from argparse import ArgumentParser
from datetime import timedelta
from typing import Any

from django.core.management.base import CommandError

from ...conf import get_settings
from ...models import TenantConfig
from ...monitoring.database.schema import require_schema
from ...monitoring.tenant_keys import read_tenant_labels
from ...operations.actions.tenant_caps import change_tenant
from ...operations.actions.tenant_offboarding import TIMEOUT, offboard_tenant
from ...operations.tenant_names import format_tenant
from ...shards import on_shard, shard_of_tenant
from ..arguments import add_reason_option, in_seconds, integer_or_none, read_numbers, tenant
from ..interaction import add_no_input_option, shell_user, showing_progress
from ..names import list_ids
from ..shard_command import DatabaseCommand


class Command(DatabaseCommand):
    help = "Show or change a tenant's cap and weight, or cancel its jobs and delete its settings."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("tenant", type=tenant, help="The tenant's id, UUID, name or key.")
        parser.add_argument(
            "--cap", type=integer_or_none, help="How many of its jobs may run at once, or none."
        )
        parser.add_argument(
            "--weight", type=integer_or_none, help="Its share, from 1 to 1000, or none."
        )
        parser.add_argument(
            "--offboard",
            action="store_true",
            help="Pause it, delete its schedules, cancel its jobs, and delete its settings.",
        )
        parser.add_argument(
            "--timeout", type=in_seconds, help="How long to wait for running jobs. Default: 1m."
        )
        parser.add_argument(
            "--run-hooks", action="store_true", help="Run the on_failure hooks of its jobs."
        )
        parser.add_argument(
            "--dry-run", action="store_true", help="Show what --offboard would remove."
        )
        add_reason_option(parser)
        add_no_input_option(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        numbers = read_numbers(options, ["cap", "weight"])
        if options["offboard"] and numbers:
            raise CommandError("--offboard can't be combined with --cap or --weight.")
        needs_offboard = options["timeout"] or options["run_hooks"] or options["dry_run"]
        if needs_offboard and not options["offboard"]:
            raise CommandError("--timeout, --run-hooks and --dry-run work only with --offboard.")
        # call_command() passes a model instance or a UUID on as it is.
        tenant_id = options["tenant"]
        if not isinstance(tenant_id, int):
            tenant_id = tenant(tenant_id)
        require_schema()
        label = format_tenant(tenant_id, read_tenant_labels([tenant_id], shows_payloads=True))
        if options["offboard"]:
            self._offboard(tenant_id, label, options)
            return
        if numbers:
            change_tenant(shell_user(), tenant_id, reason=options["reason"], **numbers)
        self._show(tenant_id, label, options)

    def _show(self, tenant_id: int, label: str, options: dict[str, Any]) -> None:
        with on_shard(shard_of_tenant(tenant_id)):
            config = TenantConfig.objects.filter(pk=tenant_id).first()
        config = config or TenantConfig(quota_weight=get_settings().default_quota_weight)
        pause = "yes" if config.is_paused else "no"
        if config.paused_until:
            pause = f"until {config.paused_until:%Y-%m-%d %H:%M %Z}"
        data = {
            "tenant": int(tenant_id),
            "is_paused": config.is_paused,
            "paused_until": config.paused_until,
            "cap": config.cap,
            "weight": config.quota_weight,
        }
        lines = [
            f"tenant: {label}",
            f"paused: {pause}",
            f"cap: {config.cap or 'none'}",
            f"weight: {config.quota_weight}",
        ]
        self.write(data, lines, options)

    def _offboard(self, tenant_id: int, label: str, options: dict[str, Any]) -> None:
        if not options["dry_run"] and self.is_interactive(options):
            self.ask(f"Cancel all jobs of tenant {label}, and delete its schedules and settings?")
        with showing_progress(self.stderr, "The tenant is paused. Run the command again."):
            result = offboard_tenant(
                shell_user(),
                tenant_id,
                timeout=timedelta(seconds=options["timeout"]) if options["timeout"] else TIMEOUT,
                run_hooks=options["run_hooks"],
                dry_run=options["dry_run"],
                reason=options["reason"],
            )
        deleted, cancelled = "deleted", "cancelled"
        if options["dry_run"]:
            deleted, cancelled = "would delete", "would cancel"
        lines = [
            f"tenant: {label}",
            f"{deleted} schedules: {len(result.schedules)}",
            f"{cancelled}: {len(result.cancelled)}",
        ]
        self.write(result, lines, options)
        if result.remaining:
            raise CommandError(
                f"These jobs have not ended yet: {list_ids(result.remaining)}. The tenant stays "
                "paused. Run the command again, or stop them with pgjobs_cancel --force."
            )
