-- write_floors: keep the epochs before `epoch`, and record where each tenant's rows begin in them.
--
-- epoch  bigint  the newest, to keep all that are older; the lowest, to keep no more of them
--
-- Two things in one snapshot: existing floors move up past the rows that were claimed since, and
-- epochs that claims have walked so far become kept ones, each row found by its floor. Locked rows
-- count: a claim that is rolled back leaves them where they are. restamp_pending finds rows that
-- are committed into such an epoch later.
--
-- Returns one row: `generation` and `floors` (how many).
-- Index   jobs_active_claim
WITH RECURSIVE place AS MATERIALIZED (
    SELECT oldest.last_value AS oldest,
        floors.last_value AS floors
    FROM jobs_epoch_low AS oldest,
        jobs_floors AS floors
),
-- Loose index scan: the first job of each epoch, queue and tenant. It starts from a made-up row,
-- whose queue has no name.
begun AS (
    SELECT (SELECT place.oldest FROM place) AS epoch,
        '' AS queue_name,
        0::bigint AS tenant_id,
        0::bigint AS claim_order,
        0::bigint AS id
    UNION ALL
    SELECT next.epoch, next.queue_name, next.tenant_id, next.claim_order, next.id
    FROM begun
    CROSS JOIN LATERAL (
        SELECT job.epoch, job.queue_name, job.tenant_id, job.claim_order, job.id
        FROM jobs_active AS job
        WHERE (job.epoch, job.queue_name, job.tenant_id) > (begun.epoch, begun.queue_name, begun.tenant_id)
            AND job.epoch < %(epoch)s::bigint
            AND job.status = 'pending'
        ORDER BY job.epoch, job.queue_name, job.tenant_id, job.claim_order, job.id
        LIMIT 1
    ) AS next
),
kept AS (
    INSERT INTO kept_epochs (epoch)
    SELECT DISTINCT begun.epoch
    FROM begun
    WHERE begun.queue_name <> ''
    ORDER BY begun.epoch
    ON CONFLICT (epoch) DO NOTHING
),
-- New floors, and the existing ones moved up, under the next generation, which no claim reads before
-- use_floors. An incomplete generation is continued: its floors are lower, and as good. In order, so
-- that two processes that both believe to lead wait for each other instead of deadlocking.
written AS (
    INSERT INTO claim_floors (generation, epoch, queue_name, tenant_id, claim_order, job_id)
    SELECT generation, epoch, queue_name, tenant_id, claim_order, job_id
    FROM (
        SELECT place.floors + 1 AS generation,
            begun.epoch,
            begun.queue_name,
            begun.tenant_id,
            begun.claim_order,
            begun.id AS job_id
        FROM place
        CROSS JOIN begun
        WHERE begun.queue_name <> ''
        UNION ALL
        SELECT place.floors + 1,
            claim_floors.epoch,
            claim_floors.queue_name,
            claim_floors.tenant_id,
            front.claim_order,
            front.id
        FROM place
        JOIN claim_floors
            ON claim_floors.generation = place.floors
            AND claim_floors.epoch < place.oldest
        CROSS JOIN LATERAL (
            SELECT jobs_active.claim_order,
                jobs_active.id
            FROM jobs_active
            WHERE jobs_active.epoch = claim_floors.epoch
                AND jobs_active.queue_name = claim_floors.queue_name
                AND jobs_active.tenant_id = claim_floors.tenant_id
                AND jobs_active.status = 'pending'
                AND (jobs_active.claim_order, jobs_active.id) >= (claim_floors.claim_order, claim_floors.job_id)
            ORDER BY jobs_active.claim_order, jobs_active.id
            LIMIT 1
        ) AS front
    ) AS floors
    ORDER BY epoch, queue_name, tenant_id
    ON CONFLICT (generation, epoch, queue_name, tenant_id) DO NOTHING
    RETURNING claim_order
)
SELECT place.floors + 1 AS generation,
    (SELECT count(*)::integer FROM written) AS floors
FROM place
