-- breakers/declare_breakers: store the circuit breakers that are declared in code, with their jobs.
--
-- names           text[]      in ascending order, to prevent deadlocks
-- job_lists       jsonb[]     a list of job names each; one element per breaker, as in the next five arrays
-- failure_ratios  float8[]
-- minimums        int[]
-- periods         interval[]
-- cooldowns       interval[]
-- probes          int[]
-- known           text[]      every job that this process knows, with or without a breaker
--
-- A job belongs only to the breaker that was declared for it most recently. Jobs that this process does not
-- know keep their breaker. A breaker that loses its last job is deleted whatever its state, because nothing
-- could close it again. The maintenance process then unblocks its jobs.
--
-- An existing breaker keeps its state, and unchanged rows are not written.
--
-- Returns `name` of each breaker that was not written, because another session has locked its row or has
-- just changed it. The caller should retry.
-- Locks   breakers rows until commit: waits for new ones, SKIP LOCKED for changed ones.
WITH given AS MATERIALIZED (
    SELECT named.name,
        ARRAY(SELECT jsonb_array_elements_text(named.job_names)) AS job_names,
        @breaker_options(named)
    FROM unnest(
        %(names)s::text[],
        %(job_lists)s::jsonb[],
        %(failure_ratios)s::float8[],
        %(minimums)s::integer[],
        %(periods)s::interval[],
        %(cooldowns)s::interval[],
        %(probes)s::integer[]
    ) AS named (name, job_names, failure_ratio, minimum, period, cooldown, probes)
),
wanted AS MATERIALIZED (
    SELECT breakers.name,
        breakers.job_names AS old_job_names,
        ARRAY(
            SELECT job.name
            FROM (
                SELECT unnest(breakers.job_names)
                EXCEPT
                SELECT unnest(%(known)s::text[])
                UNION
                SELECT unnest(given.job_names)
            ) AS job (name)
            ORDER BY job.name COLLATE "C"
        ) AS job_names,
        coalesce(given.failure_ratio, breakers.failure_ratio) AS failure_ratio,
        coalesce(given.minimum, breakers.minimum) AS minimum,
        coalesce(given.period, breakers.period) AS period,
        coalesce(given.cooldown, breakers.cooldown) AS cooldown,
        coalesce(given.probes, breakers.probes) AS probes
    FROM breakers
    LEFT JOIN given ON given.name = breakers.name
    WHERE breakers.keyed_by IS NULL
),
stale AS MATERIALIZED (
    SELECT wanted.name
    FROM wanted
    JOIN breakers ON breakers.name = wanted.name
    WHERE (breakers.job_names, @breaker_options(breakers))
        IS DISTINCT FROM (wanted.job_names, @breaker_options(wanted))
),
locked AS MATERIALIZED (
    SELECT wanted.name
    FROM breakers
    JOIN wanted ON wanted.name = breakers.name
    WHERE wanted.name IN (SELECT stale.name FROM stale)
        -- Rechecked against the locked row, which may be newer than the snapshot.
        AND breakers.job_names = wanted.old_job_names
    FOR UPDATE OF breakers SKIP LOCKED
),
-- Insert only the missing ones: see declare_limits.
added AS (
    INSERT INTO breakers (name, job_names, failure_ratio, minimum, period, cooldown, probes)
    SELECT given.name,
        given.job_names,
        @breaker_options(given)
    FROM given
    WHERE given.name NOT IN (SELECT wanted.name FROM wanted)
    ORDER BY given.name
    ON CONFLICT (name) DO NOTHING
    RETURNING breakers.name
),
changed AS (
    UPDATE breakers
    SET job_names = wanted.job_names,
        failure_ratio = wanted.failure_ratio,
        minimum = wanted.minimum,
        period = wanted.period,
        cooldown = wanted.cooldown,
        probes = wanted.probes
    FROM wanted
    WHERE breakers.name = wanted.name
        AND wanted.job_names <> '{}'
        AND breakers.name IN (SELECT locked.name FROM locked)
),
removed AS (
    DELETE FROM breakers
    USING wanted
    WHERE breakers.name = wanted.name
        AND wanted.job_names = '{}'
        AND breakers.name IN (SELECT locked.name FROM locked)
)
SELECT stale.name
FROM stale
WHERE stale.name NOT IN (SELECT locked.name FROM locked)
UNION ALL
SELECT given.name
FROM given
WHERE given.name NOT IN (SELECT wanted.name FROM wanted UNION ALL SELECT added.name FROM added)


-- breakers/read_breakers: read the state of each breaker, and the recent outcomes of its jobs.
--
-- now  timestamptz  null for the server's clock; only tests pass a value
--
-- Outcomes are counted since the last state change; for a closed breaker, only within its period.
--
-- Returns for each breaker `name`, `keyed_by`, `state`, `reason`, `job_names`, `is_due` (probes are due),
-- `failure_ratio`, `minimum`, `period`, `cooldown`, `probes`, `successes`, `failures`, `changed_for` (the
-- time since it opened or closed), `retry_in` (the time until the next probes, or null), `streak` (its length),
-- `failing_for` and `failed_probes`.
SELECT breakers.name,
    breakers.keyed_by,
    breakers.state,
    breakers.reason,
    breakers.job_names,
    coalesce(breakers.retry_at <= coalesce(%(now)s::timestamptz, clock_timestamp()), false) AS is_due,
    @breaker_options(breakers),
    counted.successes,
    counted.failures,
    coalesce(%(now)s::timestamptz, clock_timestamp()) - coalesce(breakers.opened_at, breakers.changed_at) AS changed_for,
    breakers.retry_at - coalesce(%(now)s::timestamptz, clock_timestamp()) AS retry_in,
    coalesce(cardinality(breakers.streak), 0) AS streak,
    coalesce(%(now)s::timestamptz, clock_timestamp()) - coalesce(breakers.failing_since, breakers.opened_at) AS failing_for,
    coalesce(breakers.failed_probes, 0) AS failed_probes
FROM breakers
CROSS JOIN LATERAL @recent_outcomes(breakers, coalesce(%(now)s::timestamptz, clock_timestamp())) AS counted
ORDER BY breakers.name


-- breakers/change_breaker: open, half-open or close a breaker, if it is in one of the expected states.
--
-- name         text
-- from_states  text[]       closed, open, half_open
-- state        text         the new one
-- reason       text
-- changed_by   text         empty for maintenance
-- pause        interval     the time until it lets probes through; null for never
-- now          timestamptz  null for the server's clock; only tests pass a value
--
-- Returns `name` if the breaker was in one of `from_states`, and nothing otherwise.
-- Locks   the breaker's row, waiting, until commit.
UPDATE breakers
SET state = %(state)s::text,
    reason = %(reason)s::text,
    changed_at = coalesce(%(now)s::timestamptz, statement_timestamp()),
    changed_by = %(changed_by)s::text,
    streak = NULL,
    failing_since = CASE WHEN %(state)s::text <> 'closed' THEN breakers.failing_since END,
    failed_probes = CASE
        WHEN breakers.state = 'half_open' AND %(state)s::text = 'open' THEN coalesce(breakers.failed_probes, 0) + 1
        WHEN breakers.state <> 'closed' AND %(state)s::text <> 'closed' THEN breakers.failed_probes
    END,
    opened_at = CASE WHEN %(state)s::text <> 'closed'
        THEN coalesce(breakers.opened_at, %(now)s::timestamptz, statement_timestamp())
    END,
    retry_at = CASE WHEN %(state)s::text <> 'closed'
        THEN coalesce(%(now)s::timestamptz, statement_timestamp()) + %(pause)s::interval
    END
WHERE breakers.name = %(name)s::text
    AND breakers.state = ANY (%(from_states)s::text[])
RETURNING breakers.name


-- breakers/list_holders: list the circuit breakers at which jobs are blocked.
--
-- Returns `name` of each.
-- Index   jobs_active_lines
SELECT @gate_subject(holders.gate) AS name
FROM (@blocked_gates(@BREAKER_GATE)) AS holders


-- breakers/start_probes: start the next round of probes of a half-open breaker, if it is due.
--
-- name      text
-- patience  interval  how long a due round waits for the running probes of the last one
--
-- After that, the next round starts even if these probes have not finished: their queue may have no
-- worker, their worker may die, or the service that they call may never respond.
--
-- Returns `probes`, the number of jobs to unblock as probes; nothing if no round is due, or if another session is
-- changing the breaker.
-- Locks   the breaker's row, SKIP LOCKED, until commit.
WITH due AS MATERIALIZED (
    SELECT breakers.name
    FROM breakers
    WHERE breakers.name = %(name)s::text
        AND breakers.state = 'half_open'
        AND breakers.retry_at <= statement_timestamp()
        -- A job's row doesn't store its breaker key, so a round also waits for the probes of other keys that started
        -- during the last round.
        AND (breakers.retry_at <= statement_timestamp() - %(patience)s::interval OR NOT EXISTS (
            SELECT FROM jobs_active AS probe
            JOIN breakers AS declared ON probe.job_name = ANY (declared.job_names)
            WHERE declared.name = coalesce(breakers.keyed_by, breakers.name)
                AND @is_running(probe)
                AND probe.is_probe
                AND probe.locked_at BETWEEN breakers.changed_at AND breakers.retry_at
        ))
    FOR NO KEY UPDATE SKIP LOCKED
)
UPDATE breakers
SET retry_at = statement_timestamp() + breakers.cooldown
FROM due
WHERE breakers.name = due.name
RETURNING breakers.probes


-- breakers/start_paced_round: start the next round of a breaker that paces webhooks, if it is due.
--
-- name    text
-- reason  text  the `reason` that marks a breaker as pacing
--
-- Each round lets through twice the recent successes per second, plus one. So the pace rises until it reaches the
-- receiver's rate limit, and then follows that limit.
--
-- Returns `size`, `may_close` and `is_below_limit`; nothing if no round is due, or if another session is changing the breaker.
-- Locks   the breaker's row, SKIP LOCKED, until commit.
-- Index   outcome_counts_pkey
WITH due AS MATERIALIZED (
    SELECT breakers.name, breakers.cooldown
    FROM breakers
    WHERE breakers.name = %(name)s::text
        AND breakers.reason = %(reason)s::text
        AND breakers.retry_at <= statement_timestamp()
    FOR NO KEY UPDATE SKIP LOCKED
),
recent AS (
    SELECT sum(outcome_counts.successes) FILTER (WHERE outcome_counts.counted_at > statement_timestamp() - interval '3 s') / 3.0 AS per_second,
        max(outcome_counts.counted_at) AS last_success_at
    FROM outcome_counts
    WHERE outcome_counts.subject = @BREAKER_GATE || %(name)s::text
        AND outcome_counts.counted_at > statement_timestamp() - (SELECT due.cooldown FROM due)
        AND outcome_counts.successes > 0
)
UPDATE breakers
-- One round a second on average. A round that is a little late doesn't make maintenance miss the next one.
SET retry_at = greatest(breakers.retry_at + interval '1 s', statement_timestamp() + interval '0.5 s'),
    -- An outage begins no earlier than the last success.
    failing_since = coalesce(recent.last_success_at, breakers.failing_since)
FROM due, recent
WHERE breakers.name = due.name
RETURNING 1 + ceil(2 * coalesce(recent.per_second, 0))::integer AS size,
    breakers.changed_at < statement_timestamp() - breakers.cooldown AND (
        SELECT latest.successes > 0
        FROM outcome_counts AS latest
        WHERE latest.subject = @BREAKER_GATE || breakers.name
        ORDER BY latest.counted_at DESC
        LIMIT 1
    ) IS TRUE AS may_close,
    recent.per_second IS NOT NULL AND NOT EXISTS (
        SELECT FROM outcome_counts AS refused
        WHERE refused.subject = @BREAKER_GATE || breakers.name
            AND refused.counted_at > statement_timestamp() - interval '5 s'
            AND refused.failures > 0
    ) AS is_below_limit


-- breakers/release_probes: unblock up to `limit` jobs of a half-open breaker, to test the service that they call.
--
-- breaker  text
-- limit    int   at least 1
--
-- Jobs with the fewest claims come first, so that jobs take turns and one that always fails cannot keep the
-- breaker open. Jobs with a single attempt come last, because a failure would leave them dead. Jobs that
-- cannot be claimed right now are skipped.
--
-- Returns `queue_name` of each.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_held_by
WITH picked AS MATERIALIZED (
    SELECT jobs_active.ctid
    @next_probes()
    LIMIT %(limit)s::integer
    FOR NO KEY UPDATE SKIP LOCKED
)
@make_probes(picked)


-- breakers/release_newest_probes: like release_probes, but take the newest of the jobs with the fewest claims.
--
-- breaker  text
-- limit    int   at least 1
--
-- Returns `queue_name` of each.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_held_by
WITH oldest AS MATERIALIZED (
    SELECT @runs_once(jobs_active) AS runs_once, jobs_active.claims
    @next_probes()
    LIMIT 1
),
picked AS MATERIALIZED (
    SELECT jobs_active.ctid
    FROM jobs_active
    WHERE @could_probe(jobs_active)
        -- This means equality, because no job has lower values. With `=`, only the id would be left to sort by, and the
        -- planner might walk the primary key.
        AND (@runs_once(jobs_active), jobs_active.claims) <= ((SELECT oldest.runs_once FROM oldest), (SELECT oldest.claims FROM oldest))
    ORDER BY @runs_once(jobs_active) DESC, jobs_active.claims DESC, jobs_active.id DESC
    LIMIT %(limit)s::integer
    FOR NO KEY UPDATE SKIP LOCKED
)
@make_probes(picked)


-- breakers/release_url_probes: like release_probes, for a host whose webhook URLs have their own breakers.
--
-- breaker  text
-- limit    int      at least 1
-- newest   boolean  whether to take each URL's newest job among those with the fewest claims
--
-- The URL that has gone longest without a failure comes first. Otherwise each waiting event of a broken URL
-- would keep a host that has recovered blocked for another cooldown.
--
-- Returns `queue_name` of each.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_held_by, jobs_active_pkey
WITH urls AS MATERIALIZED (
    SELECT concat(@BREAKER_GATE, %(breaker)s::text, @url_key() || (held.meta ->> 'url_digest') || '"') AS subject,
        (array_agg(held.id ORDER BY held.claims, CASE WHEN %(newest)s::boolean THEN -held.id ELSE held.id END))[1] AS job_id,
        bool_or(held.meta ? 'own_error') AS has_own_error
    FROM (
        SELECT jobs_active.id, jobs_active.claims, jobs_active.meta
        @next_probes()
        LIMIT (SELECT 10000)
    ) AS held
    GROUP BY 1
),
chosen AS MATERIALIZED (
    SELECT urls.job_id
    FROM urls
    ORDER BY urls.has_own_error,
        (
            SELECT max(outcome_counts.counted_at)
            FROM outcome_counts
            WHERE outcome_counts.subject = urls.subject
                AND outcome_counts.failures > 0
        ) NULLS FIRST,
        urls.job_id
    LIMIT %(limit)s::integer
)
UPDATE jobs_active
SET @unblock(),
    is_probe = true
WHERE jobs_active.id = ANY (ARRAY(
        SELECT locked.id
        FROM chosen
        CROSS JOIN LATERAL @try_lock_if(chosen.job_id, (jobs_active.held_by = @BREAKER_GATE || %(breaker)s::text) IS TRUE) AS locked
    ))
    AND jobs_active.locked_at IS NULL
RETURNING jobs_active.queue_name


-- breakers/release_held_jobs: unblock up to `limit` jobs that a circuit breaker has blocked.
--
-- breaker  text
-- limit    int   at least 1
--
-- Returns `queue_name` of each.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_lines
WITH picked AS MATERIALIZED (
    SELECT jobs_active.ctid
    FROM jobs_active
    WHERE jobs_active.held_by = @BREAKER_GATE || %(breaker)s::text
    LIMIT %(limit)s::integer
    FOR NO KEY UPDATE SKIP LOCKED
)
UPDATE jobs_active
SET @unblock()
WHERE jobs_active.ctid = ANY (ARRAY(SELECT picked.ctid FROM picked))
    AND jobs_active.locked_at IS NULL
RETURNING jobs_active.queue_name


-- breakers/prune_outcomes: delete counts of outcomes that are too old for any breaker or retry budget.
--
-- kept   interval  at least the longest period
-- limit  int       at least 1
--
-- Returns `subject` of each count.
-- Locks   the rows, SKIP LOCKED, until commit.
-- Index   outcome_counts_age
@prune_before(outcome_counts, counted_at, clock_timestamp() - %(kept)s::interval)
RETURNING outcome_counts.subject


-- claim/check_breakers: look up the keyed circuit breakers of newly claimed jobs.
--
-- ids       bigint[]
-- breakers  text[]    one per id: the job's breaker, with its key
-- declared  text[]    one per id: the same breaker without the key
--
-- A key only has a row after a failure: see watch_breakers. The declared breaker stays closed unless an
-- operator opens it for all keys.
--
-- Returns a row for each job whose key has a row or whose declared breaker is not closed: `id`, `is_watched`
-- (its key has a row), `is_held` (a breaker is not closed and the job is not a probe, so it may not start),
-- `is_probing_all` (it is a probe of the declared breaker) and `is_open` (its key's breaker is not closed).
-- Index   jobs_active_pkey
SELECT given.id,
    keyed.name IS NOT NULL AS is_watched,
    coalesce(keyed.state <> 'closed', false)
        -- With EXISTS, the planner might read the whole table once.
        AND NOT coalesce(
            (SELECT jobs_active.is_probe FROM jobs_active WHERE jobs_active.id = given.id),
            false
        ) AS is_held,
    parent.name IS NOT NULL AS is_probing_all,
    coalesce(keyed.state <> 'closed', false) AS is_open
FROM unnest(%(ids)s::bigint[], %(breakers)s::text[], %(declared)s::text[]) AS given (id, breaker, declared)
LEFT JOIN breakers AS keyed ON keyed.name = given.breaker
LEFT JOIN breakers AS parent ON parent.name = given.declared
    AND parent.state = 'half_open'
WHERE keyed.name IS NOT NULL
    OR parent.name IS NOT NULL


-- finish/watch_breakers: start counting the outcomes of circuit breaker keys that have just failed.
--
-- names     text[]  the breakers with their keys, ascending, so that two sessions cannot deadlock
-- declared  text[]  one per name: the breaker as the code declares it
-- most      int     the maximum number of watched keys per breaker. Further keys are not watched until
--                   maintenance deletes others. Webhook URLs are counted separately, to leave room for hosts
--
-- A key that never fails has no row and costs nothing.
--
-- Returns `name` of each newly watched key.
-- Locks   the new rows, until commit.
INSERT INTO breakers (name, keyed_by, job_names, failure_ratio, minimum, period, cooldown, probes)
SELECT given.name,
    breakers.name,
    '{}',
    @breaker_options(breakers)
FROM unnest(%(names)s::text[], %(declared)s::text[]) AS given (name, declared)
JOIN breakers ON breakers.name = given.declared
WHERE (
    SELECT count(*)
    FROM breakers AS watched
    WHERE watched.keyed_by = given.declared
        AND (strpos(watched.name, @url_key()) > 0) = (strpos(given.name, @url_key()) > 0)
) < %(most)s::integer
ORDER BY given.name
ON CONFLICT (name) DO NOTHING
RETURNING name


-- breakers/prune_breakers: delete up to `limit` per-key circuit breaker rows that are no longer needed.
--
-- kept       interval  how long a closed key is kept after its last failure, once the jobs of its streak have ended
-- retention  interval  how long a half-open key waits for a job to probe with; null for no limit
-- limit      int       at least 1
--
-- This also deletes the keys of a breaker that is no longer declared, which nothing would close, and the
-- closed keys of a breaker whose settings have changed. Their next failure recreates them with the new ones.
--
-- Returns `name` of each.
-- Locks   the deleted rows, SKIP LOCKED, until commit.
WITH stale AS MATERIALIZED (
    SELECT breakers.name
    FROM breakers
    LEFT JOIN breakers AS declared ON declared.name = breakers.keyed_by
    WHERE breakers.keyed_by IS NOT NULL
        AND (
            declared.name IS NULL
            OR (breakers.state = 'half_open' AND breakers.retry_at < statement_timestamp() - %(retention)s::interval)
            OR (
                breakers.state = 'closed'
                AND (
                    (@breaker_options(breakers)) IS DISTINCT FROM (@breaker_options(declared))
                    OR (
                        breakers.changed_at < statement_timestamp() - %(kept)s::interval
                        AND NOT EXISTS (SELECT FROM unnest(breakers.streak) AS failed (id) WHERE @is_unfinished(failed.id))
                        AND NOT EXISTS (
                            SELECT FROM outcome_counts
                            WHERE outcome_counts.subject = @BREAKER_GATE || breakers.name
                                AND outcome_counts.counted_at > statement_timestamp() - %(kept)s::interval
                                AND outcome_counts.failures > 0
                        )
                    )
                )
            )
        )
    LIMIT %(limit)s::integer
    FOR UPDATE OF breakers SKIP LOCKED
)
DELETE FROM breakers
USING stale
WHERE breakers.name = stale.name
RETURNING breakers.name


-- finish/count_outcomes: add a worker's recent outcomes to the counts, and return the totals of all workers.
--
-- subjects   text[]    each a breaker, or a job with a retry budget
-- successes  int[]     all arrays have the same length
-- failures   int[]     a breaker's failures, or a job's upcoming retries
-- ages       interval[]  the time since the first of those failures
-- periods    interval[]
-- worker_id  text
--
-- Each call inserts its own rows, so that no worker waits for another.
--
-- Returns a row per subject: `subject`, and the `successes` and `failures` of all workers in its period.
WITH given AS MATERIALIZED (
    SELECT named.subject,
        named.successes,
        -- Workers report once a second. Failures from before the probes started, or before the breaker was
        -- closed, must not reopen it. The rest of that second's counts are dropped with them.
        CASE WHEN breakers.changed_at > statement_timestamp() - named.age THEN 0 ELSE named.failures END AS failures,
        named.period
    FROM unnest(
        %(subjects)s::text[],
        %(successes)s::integer[],
        %(failures)s::integer[],
        %(ages)s::interval[],
        %(periods)s::interval[]
    ) AS named (subject, successes, failures, age, period)
    LEFT JOIN breakers ON @BREAKER_GATE || breakers.name = named.subject
        AND (breakers.state = 'half_open' OR breakers.changed_by <> '')
),
written AS (
    INSERT INTO outcome_counts (subject, counted_at, worker_id, successes, failures)
    SELECT given.subject,
        clock_timestamp(),
        %(worker_id)s::text,
        given.successes,
        given.failures
    FROM given
    WHERE given.successes + given.failures > 0
)
SELECT given.subject,
    counted.successes + given.successes AS successes,
    counted.failures + given.failures AS failures
FROM given
CROSS JOIN LATERAL (
    SELECT coalesce(sum(outcome_counts.successes), 0)::integer AS successes,
        coalesce(sum(outcome_counts.failures), 0)::integer AS failures
    FROM outcome_counts
    WHERE outcome_counts.subject = given.subject
        AND outcome_counts.counted_at > clock_timestamp() - given.period
) AS counted


-- finish/update_streaks: extend or end the failure streaks of closed breakers, after count_outcomes.
--
-- names         text[]    the breakers whose outcomes were just counted
-- job_ids       bigint[]  the jobs that have failed
-- job_breakers  text[]    one per job
--
-- Workers report once a second, and a chunk's successes before its failures. So the order of outcomes within
-- two seconds is unknown, and any success among them ends the streak.
--
-- Returns `name` of each changed breaker.
-- Locks   those rows, SKIP LOCKED, until commit. A skipped streak ends with the next success.
-- Index   outcome_counts_pkey, jobs_active_pkey
WITH changed AS MATERIALIZED (
    SELECT breakers.name,
        CASE WHEN latest.successes = 0 THEN ARRAY(
            SELECT unnest(breakers.streak)
            UNION
            SELECT failed.id
            FROM unnest(%(job_ids)s::bigint[], %(job_breakers)s::text[]) AS failed (id, breaker)
            WHERE failed.breaker = breakers.name
        ) END AS streak
    FROM breakers
    CROSS JOIN LATERAL (
        SELECT sum(outcome_counts.successes) AS successes
        FROM outcome_counts
        WHERE outcome_counts.subject = @BREAKER_GATE || breakers.name
            AND outcome_counts.counted_at > greatest(breakers.changed_at, (
                SELECT max(last.counted_at) - interval '2 s'
                FROM outcome_counts AS last
                WHERE last.subject = @BREAKER_GATE || breakers.name
            ))
    ) AS latest
    WHERE breakers.name = ANY (%(names)s::text[])
        AND breakers.state = 'closed'
        AND CASE latest.successes
            WHEN 0 THEN breakers.name = ANY (%(job_breakers)s::text[])
            ELSE breakers.streak IS NOT NULL
        END
    FOR NO KEY UPDATE OF breakers SKIP LOCKED
)
UPDATE breakers
SET streak = changed.streak,
    -- The outage begins with the second job that fails, because the first may have been a bad job long before. It also
    -- begins no earlier than the enqueue of the jobs that have just failed, because the hours in which a quiet site had
    -- no jobs are not an outage.
    failing_since = CASE WHEN cardinality(changed.streak) > 1 THEN
        greatest(coalesce(breakers.failing_since, statement_timestamp()), (
            SELECT min(coalesce((SELECT job.created_at FROM jobs_active AS job WHERE job.id = failed.id), statement_timestamp()))
            FROM unnest(%(job_ids)s::bigint[], %(job_breakers)s::text[]) AS failed (id, breaker)
            WHERE failed.breaker = breakers.name
        ))
    END
FROM changed
WHERE breakers.name = changed.name
RETURNING breakers.name
