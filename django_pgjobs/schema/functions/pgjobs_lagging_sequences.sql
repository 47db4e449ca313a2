-- The sequences that are behind the rows, with the highest value in use.
--
-- For the sequences of epochs, the rows are moved instead.
CREATE FUNCTION pgjobs_lagging_sequences() RETURNS TABLE (name text, highest bigint)
LANGUAGE sql SET search_path FROM CURRENT AS $$
    -- No index has the fencing tokens, so of the history only the newest jobs are read.
    WITH tokens AS (
        (SELECT fence_token FROM jobs_completed ORDER BY id DESC LIMIT 1000)
        UNION ALL
        (SELECT fence_token FROM job_attempts ORDER BY job_id DESC LIMIT 1000)
        UNION ALL
        SELECT fence_token FROM jobs_active WHERE locked_at IS NOT NULL
        UNION ALL
        SELECT fence_token FROM job_cursors
    ),
    -- Each shard has 2^40 values of jobs_fence. Jobs that were moved here have tokens of others.
    shard AS (
        SELECT seqstart % seqincrement AS number FROM pg_sequence WHERE seqrelid = 'jobs_id'::regclass
    )
    SELECT used.name, used.highest
    FROM shard
    CROSS JOIN LATERAL (
        VALUES
            (
                'jobs_id',
                greatest(
                    (SELECT max(id) FROM jobs_active),
                    (SELECT max(id) FROM jobs_completed),
                    (SELECT max(id) FROM job_batches),
                    (SELECT max(job_id) FROM job_attempts),
                    (SELECT max(last_job_id) FROM cron_schedules)
                )
            ),
            (
                'jobs_fence',
                greatest(
                    (shard.number << 40) - 1,
                    (SELECT max(fence_token) >> 16 FROM tokens WHERE fence_token >> 56 = shard.number)
                )
            ),
            ('jobs_place', (SELECT max(abs(place)) FROM job_places)),
            ('cron_schedules_id_seq', (SELECT max(id) FROM cron_schedules)),
            ('enqueue_quotas_id_seq', (SELECT max(id) FROM enqueue_quotas)),
            ('admin_audit_log_id_seq', (SELECT max(id) FROM admin_audit_log)),
            ('job_statistics_id_seq', (SELECT max(id) FROM job_statistics))
    ) AS used (name, highest)
    WHERE pgjobs_sequence_lags(used.name::regclass, used.highest)
$$;
