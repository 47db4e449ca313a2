-- read_output: read the output of jobs, for several readers.
--
-- ids      bigint[]   all arrays have one element for each reader
-- claims   integer[]  the job's latest claim
-- numbers  integer[]  the last row of that claim that the reader has; null to read the whole output
--
-- Returns the fields of store.output.StoredPiece, in order.
-- Locks   nothing.
-- Index   pgjobs_output_pkey, pgjobs_steps_pkey
SELECT job.reader, found.claim, found.number, found.is_cut, found.text, found.plain_length IS NOT NULL AS is_sealed,
    found.is_discard
FROM unnest(%(ids)s::bigint[], %(claims)s::integer[], %(numbers)s::integer[]) WITH ORDINALITY AS job (id, claims, number, reader)
CROSS JOIN LATERAL (
    SELECT earlier.claim, earlier.number, earlier.is_cut, earlier.text, earlier.plain_length, earlier.is_discard
    FROM @earlier_output(job) AS earlier
    WHERE job.number IS NULL
        AND earlier.is_kept
    UNION ALL
    SELECT latest.claim, latest.number, latest.is_cut, latest.text, latest.plain_length, latest.is_discard
    FROM pgjobs_output AS latest
    WHERE latest.job_id = job.id
        AND latest.claim = job.claims
        AND latest.number > coalesce(job.number, 0)
) AS found
ORDER BY job.reader, found.claim, found.number
