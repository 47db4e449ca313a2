-- take_turns: admit the newly claimed jobs that are next in their groups.
--
-- ids           bigint[]  all arrays have one element per job
-- fence_tokens  bigint[]
-- gates         text[]    'group TENANT/KEY'
--
-- Runs after lock_gates in the same transaction, so that two jobs of a group never both start.
--
-- Returns `id` and `gate` of each job that may not start, including those whose lease is lost.
-- Locks   job_places rows of admitted jobs, until commit.
-- Index   jobs_active_pkey
WITH asked AS MATERIALIZED (
    SELECT given.id,
        given.gate,
        coalesce(
            @token_of(given.id) = given.fence_token,
            false
        ) AS is_owned
    FROM unnest(
        %(ids)s::bigint[],
        %(fence_tokens)s::bigint[],
        %(gates)s::text[]
    ) AS given (id, fence_token, gate)
),
nexts AS MATERIALIZED (
    SELECT named.gate,
        next.job_id,
        next.place
    FROM (SELECT DISTINCT asked.gate FROM asked) AS named
    CROSS JOIN pgjobs_next_of_group(named.gate) AS next
),
begun AS (
    UPDATE job_places
    SET place = -job_places.place
    FROM nexts
    WHERE job_places.gate = nexts.gate
        AND job_places.place = nexts.place
        AND job_places.place > 0
        AND nexts.job_id IN (SELECT asked.id FROM asked WHERE asked.is_owned)
)
SELECT asked.id,
    asked.gate
FROM asked
LEFT JOIN nexts ON nexts.gate = asked.gate
WHERE NOT asked.is_owned
    OR nexts.job_id <> asked.id
