-- find_unsuccessful_jobs: search one batch of dead or cancelled jobs for those that match a filter.
--
-- after_id     bigint       examine ids above this one
-- until_id     bigint       and up to this one
-- limit        int          the maximum number of rows to examine
-- status       text         dead or cancelled
-- job_name     text         null: any
-- queue        text         null: any
-- tenants      bigint[]     null: any
-- batch_id     bigint       null: any
-- fingerprint  text         of the last error; null: any
-- since        timestamptz  finished at or after; null: at any time
-- until        timestamptz  finished before; null: at any time
--
-- Returns one row: the matching `ids` (ascending), their `tenants`, `running` (0), `last_id` (the last one
-- examined, or null) and `examined` (the row count; below `limit` on the last page).
-- Index   jobs_completed_unsuccessful, in every partition (for one error jobs_completed_fingerprint)

-- One branch per status, of which only one runs. A generic plan for both would prefer the primary key to
-- the index, and read every completed job.
WITH examined AS MATERIALIZED (
    @next_unsuccessful('dead', (%(fingerprint)s::text IS NULL OR jobs_completed.fingerprint = %(fingerprint)s::text))
    UNION ALL
    @next_unsuccessful('cancelled', true)
),
matching AS MATERIALIZED (
    SELECT examined.id,
        examined.tenant_id
    FROM examined
    WHERE @matches_filter(examined)
        AND (%(fingerprint)s::text IS NULL OR examined.fingerprint = %(fingerprint)s::text)
)
SELECT ARRAY(SELECT matching.id FROM matching ORDER BY matching.id) AS ids,
    ARRAY(SELECT DISTINCT matching.tenant_id FROM matching) AS tenants,
    0 AS running,
    max(examined.id) AS last_id,
    count(*)::integer AS examined
FROM examined
