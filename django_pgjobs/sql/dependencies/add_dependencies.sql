-- add_dependencies: block newly inserted jobs until their parents have finished.
--
-- job_ids     bigint[]   all arrays have one element per dependency
-- parent_ids  bigint[]   a job or a batch
-- is_batch    boolean[]  false if the id could be that of either
-- wants       text[]     the required outcome of the parent: success, failure or end
--
-- Runs in the transaction that inserts the jobs, so no claim has seen them. Each job is blocked on its
-- newest parent, even if that has finished. The caller checks the parent after the commit.
--
-- A parent must be visible: an uncommitted one would be mistaken for a failed one.
--
-- Returns `gate` of each blocked job, and `missing_id` of each missing parent. If any is missing, the
-- caller rolls back.
-- Locks   only new rows.
-- Index   jobs_active_pkey
WITH given AS MATERIALIZED (
    SELECT unordered.job_id,
        unordered.parent_id,
        unordered.is_batch,
        unordered.wants
    FROM unnest(
        %(job_ids)s::bigint[],
        %(parent_ids)s::bigint[],
        %(is_batch)s::boolean[],
        %(wants)s::text[]
    ) AS unordered (job_id, parent_id, is_batch, wants)
),
-- Each parent is looked up once, however many jobs depend on it.
parents AS MATERIALIZED (
    SELECT named.id,
        named.is_batch,
        CASE
            WHEN NOT named.is_batch AND @is_unfinished(named.id) THEN @JOB_GATE
            WHEN @is_batch(named.id) THEN @BATCH_GATE
            WHEN NOT named.is_batch AND named.id IN (
                SELECT ended.id
                FROM @finished_jobs(ARRAY(SELECT given.parent_id FROM given WHERE NOT @is_batch(given.parent_id))) AS ended
            ) THEN @JOB_GATE
        END AS kind
    FROM (
        SELECT DISTINCT given.parent_id AS id,
            given.is_batch
        FROM given
    ) AS named
),
edges AS MATERIALIZED (
    SELECT given.job_id,
        given.parent_id,
        given.wants,
        CASE WHEN given.parent_id < given.job_id THEN parents.kind END AS kind
    FROM given
    JOIN parents ON parents.id = given.parent_id
        AND parents.is_batch = given.is_batch
),
written AS (
    INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants)
    SELECT edges.job_id,
        edges.parent_id,
        edges.kind = @BATCH_GATE,
        edges.wants
    FROM edges
    WHERE edges.kind IS NOT NULL
),
last AS MATERIALIZED (
    SELECT DISTINCT ON (edges.job_id) edges.job_id,
        edges.kind || edges.parent_id AS gate
    FROM edges
    WHERE edges.kind IS NOT NULL
    ORDER BY edges.job_id, edges.parent_id DESC
),
held AS (
    UPDATE jobs_active
    SET status = 'blocked',
        held_by = last.gate,
        -- A deliberate no-op: see mark_running.
        priority = jobs_active.priority
    FROM last
    WHERE @has_id(jobs_active, last.job_id)
    RETURNING jobs_active.held_by
)
SELECT held.held_by AS gate,
    NULL::bigint AS missing_id
FROM held
UNION ALL
SELECT NULL,
    edges.parent_id
FROM edges
WHERE edges.kind IS NULL
