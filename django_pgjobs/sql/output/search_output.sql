-- search_output: find the jobs whose output contains a text, ignoring case.
--
-- ids    bigint[]
-- texts  text[]
--
-- A name can be split between rows. Sorting by section also rejoins the text of concurrent steps.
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
