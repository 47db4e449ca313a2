-- check_breakers: look up the keyed circuit breakers of newly claimed jobs.
--
-- ids       bigint[]
-- breakers  text[]    one per id: the job's breaker, with its key
-- declared  text[]    one per id: the same breaker without the key
--
-- A key only has a row after a failure: see watch_breakers. The declared breaker stays closed unless an
-- operator opens it for all keys.
--
-- Returns a row for each job whose key has a row or whose declared breaker is not closed: `id`, `is_watched`
-- (its key has a row), `is_held` (a breaker is not closed and the job is not a probe, so it may not start)
-- and `is_probing_all` (it is a probe of the declared breaker).
-- Index   jobs_active_pkey
SELECT given.id,
    keyed.name IS NOT NULL AS is_watched,
    coalesce(keyed.state <> 'closed', false)
        -- With EXISTS, the planner might read the whole table once.
        AND NOT coalesce(
            (SELECT jobs_active.is_probe FROM jobs_active WHERE jobs_active.id = given.id),
            false
        ) AS is_held,
    parent.name IS NOT NULL AS is_probing_all
FROM unnest(%(ids)s::bigint[], %(breakers)s::text[], %(declared)s::text[]) AS given (id, breaker, declared)
LEFT JOIN breakers AS keyed ON keyed.name = given.breaker
LEFT JOIN breakers AS parent ON parent.name = given.declared
    AND parent.state = 'half_open'
WHERE keyed.name IS NOT NULL
    OR parent.name IS NOT NULL
