-- write_floors: keep the epochs before `epoch`, and record where each tenant's rows start in them.
--
-- epoch  bigint  the newest epoch, to keep all older ones; or the lowest, to keep no additional ones
--
-- This does two things in one snapshot. Existing floors move up past the rows that have been claimed. And
-- epochs that claims have been scanning in full become kept epochs, whose rows are found through floors.
-- Locked rows count, because a claim may roll back. restamp_pending finds any rows that are committed into
-- such an epoch later.
--
-- Returns one row: `generation` and `floors` (how many).
-- Index   jobs_active_claim
WITH RECURSIVE place AS MATERIALIZED (
    SELECT oldest.last_value AS oldest,
        floors.last_value AS floors
    FROM jobs_epoch_low AS oldest,
        jobs_floors AS floors
),
begun AS (
    @first_jobs((SELECT place.oldest FROM place), %(epoch)s::bigint)
),
kept AS (
    INSERT INTO kept_epochs (epoch)
    SELECT DISTINCT begun.epoch
    FROM begun
    WHERE begun.queue_name <> ''
    ORDER BY begun.epoch
    ON CONFLICT (epoch) DO NOTHING
),
-- Write the new and the raised floors as the next generation, which claims ignore until use_floors. Rows
-- left by an earlier, incomplete run are kept: they are lower, but still valid. The insert is ordered so
-- that two simultaneous leaders wait for each other instead of deadlocking.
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
            WHERE @is_pending_in(jobs_active, claim_floors.epoch, claim_floors.queue_name, claim_floors.tenant_id)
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
