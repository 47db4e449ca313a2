-- find_held_slots: find the scheduled times that must not fire because an unfinished job holds their key.
--
-- schedule_ids      bigint[]
-- idempotency_keys  text[]    one for each schedule id; null for a job without a key
-- aliases           jsonb     see names_of
--
-- Returns the 1-based `position` of each, and the `job_id` that holds the key.
-- Index   jobs_active_idempotency
SELECT slots.position,
    unfinished.id AS job_id
FROM unnest(
    %(schedule_ids)s::bigint[],
    %(idempotency_keys)s::text[]
) WITH ORDINALITY AS slots (schedule_id, idempotency_key, position)
JOIN cron_schedules ON cron_schedules.id = slots.schedule_id
CROSS JOIN unnest(@names_of(cron_schedules.job_name, %(aliases)s::jsonb)) AS known (name)
CROSS JOIN LATERAL @unfinished_holder(cron_schedules.tenant_id, known.name, slots.idempotency_key) AS unfinished
