-- The tenants with pending jobs in a queue, in round-robin order, and the first job of each in each epoch.
--
-- It returns nothing while the queue is paused. The planner inlines it.
CREATE FUNCTION tenants_with_jobs(asked_queue text, after_tenant bigint, most integer)
RETURNS TABLE (
    tenant_id    bigint,
    epoch        bigint,
    claim_order  bigint,
    job_id       bigint
)
LANGUAGE sql STABLE AS $$
    WITH epochs AS MATERIALIZED (
        SELECT oldest.last_value AS oldest,
            newest.last_value AS newest,
            floors.last_value AS floors
        FROM jobs_epoch_low AS oldest,
            jobs_epoch AS newest,
            jobs_floors AS floors
        WHERE NOT EXISTS (
            SELECT FROM queue_config
            WHERE queue_config.queue_name = asked_queue
                AND queue_config.paused
        )
    ),
    -- The walk goes round in a circle: first the tenants behind after_tenant, then those up to it. No
    -- tenant has the lowest number of all: an enqueue refuses it.
    laps (behind, until) AS (
        VALUES (after_tenant, 9223372036854775807),
            ('-9223372036854775808'::bigint, after_tenant)
    ),
    -- Loose index scan: from the first job of one tenant to that of the next, a single probe each,
    -- however many jobs lie between. It starts from a made-up row, which OFFSET drops.
    live AS (
        SELECT front.tenant_id, live.epoch, front.claim_order, front.id
        FROM epochs
        CROSS JOIN LATERAL unnest(ARRAY(SELECT generate_series(epochs.oldest, epochs.newest))) AS live (epoch)
        CROSS JOIN LATERAL (
            SELECT walk.tenant_id, walk.claim_order, walk.id
            FROM laps
            CROSS JOIN LATERAL (
                WITH RECURSIVE walk AS (
                    SELECT laps.behind AS tenant_id, NULL::bigint AS claim_order, NULL::bigint AS id
                    UNION ALL
                    SELECT next.tenant_id, next.claim_order, next.id
                    FROM walk
                    CROSS JOIN LATERAL (
                        SELECT job.tenant_id, job.claim_order, job.id
                        FROM jobs_active AS job
                        WHERE job.epoch = live.epoch
                            AND job.queue_name = asked_queue
                            AND job.status = 'pending'
                            AND job.tenant_id > walk.tenant_id
                        ORDER BY job.tenant_id, job.claim_order, job.id
                        LIMIT 1
                    ) AS next
                    WHERE next.tenant_id <= laps.until
                )
                SELECT walk.tenant_id, walk.claim_order, walk.id
                FROM walk
                OFFSET 1
            ) AS walk
            LIMIT most
        ) AS front
    ),
    -- In an epoch that is kept, each tenant has a floor. Before it are only the dead index entries of
    -- jobs claimed long ago, which a loose index scan would have to step over.
    kept AS (
        SELECT front.tenant_id, kept_epochs.epoch, front.claim_order, front.id
        FROM epochs
        JOIN kept_epochs ON kept_epochs.epoch < epochs.oldest
        CROSS JOIN LATERAL (
            SELECT walk.tenant_id, walk.claim_order, walk.id
            FROM laps
            CROSS JOIN LATERAL (
                SELECT floor.tenant_id, first.claim_order, first.id
                FROM claim_floors AS floor
                CROSS JOIN LATERAL (
                    SELECT job.claim_order, job.id
                    FROM jobs_active AS job
                    WHERE job.epoch = floor.epoch
                        AND job.queue_name = floor.queue_name
                        AND job.tenant_id = floor.tenant_id
                        AND job.status = 'pending'
                        AND (job.claim_order, job.id) >= (floor.claim_order, floor.job_id)
                    ORDER BY job.claim_order, job.id
                    LIMIT 1
                ) AS first
                WHERE floor.generation = epochs.floors
                    AND floor.epoch = kept_epochs.epoch
                    AND floor.queue_name = asked_queue
                    AND floor.tenant_id > laps.behind
                    AND floor.tenant_id <= laps.until
                ORDER BY floor.tenant_id
            ) AS walk
            LIMIT most
        ) AS front
    )
    SELECT live.tenant_id, live.epoch, live.claim_order, live.id FROM live
    UNION ALL
    SELECT kept.tenant_id, kept.epoch, kept.claim_order, kept.id FROM kept
$$;
