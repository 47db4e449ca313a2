-- skip_slots: record scheduled times that are skipped because a job of their schedule is unfinished.
--
-- schedule_ids  bigint[]       one element per scheduled time
-- slots         timestamptz[]  the scheduled times
-- now           timestamptz    null for the server's clock; only tests pass a value
--
-- Returns nothing.
INSERT INTO cron_runs (
    schedule_id,
    slot_at,
    recorded_at,
    kind
)
SELECT skipped.schedule_id,
    skipped.slot_at,
    coalesce(%(now)s::timestamptz, statement_timestamp()),
    'skipped'
FROM unnest(
    %(schedule_ids)s::bigint[],
    %(slots)s::timestamptz[]
) AS skipped (schedule_id, slot_at)
ON CONFLICT (schedule_id, slot_at) DO NOTHING
