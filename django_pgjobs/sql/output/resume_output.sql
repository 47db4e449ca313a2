-- resume_output: delete the text of earlier attempts that isn't kept, and describe the rest.
--
-- ids           bigint[]
-- fence_tokens  bigint[]
-- worker_id     text
--
-- Returns the fields of store.output.KeptOutput for each attempt that has kept text.
-- Locks   the deleted rows, until commit.
-- Index   jobs_active_pkey, pgjobs_output_pkey, pgjobs_steps_pkey
WITH pieces AS MATERIALIZED (
    SELECT given.fence_token, earlier.address, earlier.step, earlier.in_step, earlier.is_kept,
        coalesce(earlier.plain_length, length(earlier.text)) + earlier.is_cut::integer AS size
    FROM @given_claims()
    CROSS JOIN LATERAL @find_owned(given, %(worker_id)s::text) AS job
    CROSS JOIN LATERAL @earlier_output(job) AS earlier
),
deleted AS (
    DELETE FROM pgjobs_output AS gone
    WHERE gone.ctid = ANY (ARRAY(SELECT pieces.address FROM pieces WHERE NOT pieces.is_kept))
)
SELECT pieces.fence_token,
    sum(pieces.size) AS size,
    coalesce(array_agg(DISTINCT pieces.step) FILTER (WHERE NOT pieces.in_step), '{}') AS closed
FROM pieces
WHERE pieces.is_kept
GROUP BY pieces.fence_token
