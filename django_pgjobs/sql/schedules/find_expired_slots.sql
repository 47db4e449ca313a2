-- find_expired_slots: find the expired jobs that still have the keys of scheduled times in the unique index.
--
-- schedule_ids      bigint[]
-- idempotency_keys  text[]    one for each schedule id; null for a job without a key
--
-- Returns `id` of each.
-- Index   jobs_active_idempotency
SELECT entry.id
FROM unnest(%(schedule_ids)s::bigint[], %(idempotency_keys)s::text[]) AS slots (schedule_id, key)
JOIN cron_schedules ON cron_schedules.id = slots.schedule_id
CROSS JOIN LATERAL @index_entry(cron_schedules.tenant_id, cron_schedules.job_name, slots.key) AS entry
WHERE entry.is_expired
