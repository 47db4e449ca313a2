-- output/append_output: store the text that a worker's handlers have written.
--
-- pieces     jsonb  a list of store.finish.output.NewPiece
-- worker_id  text
--
-- Safe to repeat. The job's row isn't locked. A row that commits just after the lease was lost is harmless, because its
-- claim number marks it as an earlier attempt's.
--
-- Returns nothing.
-- Locks   the new rows, until commit.
-- Index   jobs_active_pkey
INSERT INTO pgjobs_output (job_id, tenant_id, claim, number, step, in_step, is_closed, is_cut, text, plain_length, is_discard)
SELECT given.id, job.tenant_id, job.claims, given.number, given.step, given.in_step, given.is_closed, given.is_cut, given.text,
    given.plain_length, given.is_discard
FROM jsonb_to_recordset(%(pieces)s::jsonb) AS given (
    id bigint, fence_token bigint, number integer, step integer, in_step boolean, is_closed boolean, is_cut boolean, text text,
    plain_length integer, is_discard boolean
)
CROSS JOIN LATERAL @find_owned(given, %(worker_id)s::text) AS job
ON CONFLICT DO NOTHING


-- output/discard_output: delete the text that handlers have discarded.
--
-- pieces     jsonb  a list of store.finish.output.NewPiece, each of which replaces the earlier rows of its section
-- worker_id  text
--
-- Safe to repeat.
--
-- Returns nothing.
-- Locks   the deleted rows, until commit.
-- Index   jobs_active_pkey, pgjobs_output_pkey
DELETE FROM pgjobs_output AS gone
USING jsonb_to_recordset(%(pieces)s::jsonb) AS given (id bigint, fence_token bigint, number integer, step integer, in_step boolean)
CROSS JOIN LATERAL @find_owned(given, %(worker_id)s::text) AS job
WHERE gone.job_id = job.id
    AND (gone.claim, gone.number) < (job.claims, given.number)
    AND gone.step = given.step
    AND gone.in_step = given.in_step


-- output/resume_output: delete the text of earlier attempts that isn't kept, and describe the rest.
--
-- ids           bigint[]
-- fence_tokens  bigint[]
-- worker_id     text
--
-- Returns the fields of store.finish.output.KeptOutput for each attempt that has kept text.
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


-- output/read_output: read the output of jobs, for several readers.
--
-- ids      bigint[]   all arrays have one element for each reader
-- claims   integer[]  the job's latest claim
-- numbers  integer[]  the last row of that claim that the reader has; null to read the whole output
--
-- Returns the fields of store.finish.output.StoredPiece, in order.
-- Locks   nothing.
-- Index   pgjobs_output_pkey, pgjobs_steps_pkey
SELECT job.reader, found.claim, found.number, found.is_cut, found.text, found.plain_length IS NOT NULL AS is_encrypted,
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


-- output/search_output: find the jobs whose output contains a text, ignoring case.
--
-- ids         bigint[]
-- texts       text[]
-- patterns    text[]    regular expressions, for letters that upper() leaves alone in the C locale
-- separators  text      a regular expression
-- characters  text      more separators, of one character each
-- cores       text[]    ILIKE patterns for the output without those separators
-- rough       text      a regular expression that any output with a core matches, and that is cheaper to apply
--
-- The text may be split between rows, so the rows are joined first. Sorting by section also rejoins the text
-- of concurrent steps.
--
-- Returns `job_id` of each.
-- Locks   nothing.
-- Index   pgjobs_output_pkey
SELECT whole.job_id
FROM (
    SELECT piece.job_id,
        upper(string_agg(piece.text, '' ORDER BY piece.claim, piece.step, NOT piece.in_step, piece.number)) AS text
    FROM pgjobs_output AS piece
    WHERE piece.job_id = ANY (%(ids)s::bigint[])
    GROUP BY piece.job_id
) AS whole
WHERE EXISTS (SELECT FROM unnest(%(texts)s::text[]) AS wanted WHERE strpos(whole.text, upper(wanted)) > 0)
    OR whole.text ~* ANY (%(patterns)s::text[])
    OR (
        cardinality(%(cores)s::text[]) > 0
        AND whole.text ~* %(rough)s::text
        AND translate(regexp_replace(whole.text, %(separators)s::text, '', 'gi'), %(characters)s::text, '') ILIKE ANY (%(cores)s::text[])
    )
