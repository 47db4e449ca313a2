-- hand_over_dependents: make the jobs and batches that wait for superseded jobs wait for their successors.
--
-- ids            bigint[]  the jobs to check; null for up to 500 at the superseded gate
-- has_succeeded  boolean   they are running, and the caller has found that they were replaced
--
-- The caller ends the superseded jobs in the same transaction. A successor joins a batch as an outsider,
-- because it may be in another batch, or have finished.
--
-- Returns `id`, `successor_id` (null if unknown) and the `gates` that it holds up, for each superseded job.
-- Locks   jobs_active and job_batches rows, SKIP LOCKED, and the jobs' rows of job_dependencies, until commit.
-- Index   jobs_active_pkey, job_dependencies_parent, job_dependencies_pkey
WITH found AS MATERIALIZED (
    SELECT job.id,
        job.batch_id,
        ARRAY(SELECT held.gate FROM pgjobs_gates_of(job.id, job.tenant_id, coalesce(job.batch_id, job.id), job.group_key) AS held) AS gates,
        -- A replace by an older release has recorded no successor.
        coalesce(@successor_of(job), nullif(@unfinished_holder(job.tenant_id, job.job_name, @key_of(job)), job.id)) AS successor_id
    FROM jobs_active AS job
    WHERE job.id = ANY (coalesce(%(ids)s::bigint[], ARRAY(SELECT id FROM jobs_active WHERE held_by = @superseded_gate() LIMIT 500)))
        AND (%(has_succeeded)s::boolean OR @needs_handover(job))
    FOR UPDATE SKIP LOCKED
),
memberships AS MATERIALIZED (
    SELECT member.id,
        member.batch_id,
        (SELECT true FROM job_batches WHERE job_batches.id = member.batch_id FOR NO KEY UPDATE SKIP LOCKED) AS is_locked
    FROM (
        SELECT found.id, job_batches.id FROM found JOIN job_batches ON job_batches.id = found.batch_id
        UNION
        SELECT found.id, job_batches.id
        FROM found
        JOIN job_batches ON job_batches.outsiders <> '[]' AND job_batches.outsiders @> to_jsonb(found.id)
    ) AS member (id, batch_id)
),
superseded AS MATERIALIZED (
    SELECT found.id, found.successor_id, found.gates
    FROM found
    WHERE found.id NOT IN (SELECT memberships.id FROM memberships WHERE memberships.is_locked IS NULL)
),
leaving AS MATERIALIZED (
    SELECT memberships.batch_id, superseded.id, superseded.successor_id
    FROM superseded
    JOIN memberships ON memberships.id = superseded.id
    WHERE superseded.successor_id IS NOT NULL
),
joining AS MATERIALIZED (
    SELECT leaving.batch_id, leaving.id, leaving.successor_id
    FROM leaving
    WHERE leaving.batch_id IS DISTINCT FROM coalesce(
        (SELECT job.batch_id FROM jobs_active AS job WHERE job.id = leaving.successor_id),
        (SELECT job.batch_id FROM @finished_rows(ARRAY[leaving.successor_id]) AS job LIMIT 1),
        (
            SELECT kept.batch_id
            FROM pgjobs_batch_outcomes AS kept
            WHERE kept.batch_id = leaving.batch_id AND kept.job_id = leaving.successor_id
        )
    )
),
joined AS (
    UPDATE job_batches
    SET outsiders = to_jsonb(ARRAY(
        SELECT jsonb_array_elements_text(job_batches.outsiders)::bigint
        UNION
        SELECT joining.successor_id FROM joining WHERE joining.batch_id = job_batches.id
        EXCEPT
        SELECT leaving.id FROM leaving
    ))
    WHERE job_batches.id IN (SELECT leaving.batch_id FROM leaving)
),
detached AS (
    DELETE FROM job_dependencies AS edge
    USING superseded
    WHERE edge.parent_id = superseded.id
        AND superseded.successor_id <> edge.job_id
        AND NOT @is_hook(edge)
    RETURNING edge.job_id, superseded.id, superseded.successor_id, edge.wants
),
moved AS MATERIALIZED (
    SELECT detached.job_id, detached.id, detached.successor_id, detached.wants FROM detached
    UNION ALL
    SELECT edge.job_id, joining.id, joining.successor_id, edge.wants
    FROM joining
    JOIN job_dependencies AS edge ON edge.parent_id = joining.batch_id
),
-- A dependent may already wait for the successor. Workers may not update its row, so it is written again.
displaced AS (
    DELETE FROM job_dependencies AS edge
    USING moved
    WHERE edge.job_id = moved.job_id AND edge.parent_id = moved.successor_id AND edge.wants <> moved.wants
    RETURNING edge.job_id, moved.id, moved.successor_id, edge.wants
),
-- The stricter condition sorts last: see Dependency.stricter.
conditions AS MATERIALIZED (
    SELECT edge.job_id, edge.id, edge.successor_id, edge.wants,
        max(edge.wants) OVER (PARTITION BY edge.job_id, edge.successor_id) AS strictest
    FROM (TABLE moved UNION ALL TABLE displaced) AS edge
),
-- The successor may have left the history: see keep_successors.
attached AS (
    INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants, status, fingerprint, result)
    SELECT edge.job_id, edge.successor_id, false, edge.strictest, kept.status, kept.fingerprint, kept.result
    FROM conditions AS edge
    LEFT JOIN pgjobs_batch_outcomes AS kept ON kept.batch_id = -edge.id AND kept.job_id = edge.successor_id
    UNION ALL
    -- If it must succeed, another parent must fail. The superseded job keeps that condition, and never meets it.
    SELECT edge.job_id, edge.id, false, edge.wants, NULL, NULL, NULL
    FROM conditions AS edge
    WHERE edge.wants = 'failure' AND edge.strictest = 'success'
    ON CONFLICT DO NOTHING
)
SELECT superseded.id, superseded.successor_id, superseded.gates
FROM superseded
