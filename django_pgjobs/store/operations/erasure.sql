-- administer/purge_jobs: delete jobs that are not running, with their attempts, keys, cursors, steps, messages and output.
--
-- ids     bigint[]
-- since   timestamptz  these three are from read_lifetimes
-- until   timestamptz
-- recent  timestamptz
--
-- Each job's outcome is saved for its dependents and its batch, and an unfinished job counts as cancelled.
-- The maintenance process prunes the permits and group positions.
--
-- Returns `id` and `tenant_id` of each.
-- Locks   jobs_active, jobs_completed and job_keys rows, SKIP LOCKED, and job_batches rows, ascending, until commit.
-- Index   jobs_active_pkey; jobs_completed_pkey and job_attempts_pkey
WITH unfinished AS MATERIALIZED (
    SELECT job.id,
        job.tenant_id,
        job.batch_id,
        job.job_name,
        job.group_key,
        job.key_gate,
        job.key
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.tenant_id,
            jobs_active.batch_id,
            jobs_active.job_name,
            jobs_active.group_key,
            jobs_active.meta ->> 'key_gate' AS key_gate,
            @key_of(jobs_active) AS key
        FROM jobs_active
        WHERE jobs_active.id = wanted.id
            AND jobs_active.status <> 'running'
            AND NOT @needs_handover(jobs_active)
        LIMIT 1
        FOR UPDATE SKIP LOCKED
    ) AS job
),
finished AS MATERIALIZED (
    SELECT @outcome_columns(job), job.key_gate, job.key
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL (
        SELECT @outcome_columns(jobs_completed), jobs_completed.meta ->> 'key_gate' AS key_gate, @key_of(jobs_completed) AS key
        FROM jobs_completed
        WHERE jobs_completed.id = wanted.id
            AND @is_in_lifetimes(jobs_completed.completed_at)
        LIMIT 1
        FOR UPDATE SKIP LOCKED
    ) AS job
),
purged AS MATERIALIZED (
    SELECT unfinished.id, unfinished.tenant_id, unfinished.batch_id, unfinished.job_name,
        'cancelled' AS status, NULL AS fingerprint, NULL AS result, unfinished.key
    FROM unfinished
    UNION ALL
    SELECT finished.id, finished.tenant_id, finished.batch_id, finished.job_name,
        finished.status, finished.fingerprint, finished.result, finished.key
    FROM finished
),
gone_unfinished AS (
    DELETE FROM jobs_active
    USING unfinished
    WHERE @has_id(jobs_active, unfinished.id)
        AND jobs_active.status <> 'running'
),
gone_finished AS (
    DELETE FROM jobs_completed
    USING finished
    WHERE jobs_completed.id = ANY (ARRAY(SELECT finished.id FROM finished))
        AND jobs_completed.id = finished.id
        AND jobs_completed.completed_at = finished.completed_at
        AND @is_in_lifetimes(jobs_completed.completed_at)
),
gone_attempts AS (@delete_for_jobs(job_attempts, ARRAY(SELECT purged.id FROM purged)) AND @is_in_lifetimes(job_attempts.finished_at)),
gone_@PART AS (@delete_for_jobs(@PART, ARRAY(SELECT purged.id FROM purged))),
gone_keys AS MATERIALIZED (@delete_key_periods(purged)),
gone_dependencies AS (@delete_for_jobs(job_dependencies, ARRAY(SELECT purged.id FROM purged))),
batches AS MATERIALIZED (
    SELECT job_batches.id
    FROM job_batches
    WHERE job_batches.id = ANY (ARRAY(SELECT purged.batch_id FROM purged WHERE @has_failed(purged)))
    ORDER BY job_batches.id
    FOR NO KEY UPDATE
),
counted AS (
    UPDATE job_batches
    SET purged = job_batches.purged + (
        SELECT count(*) FROM purged WHERE purged.batch_id = job_batches.id AND @has_failed(purged)
    )
    WHERE job_batches.id = ANY (ARRAY(SELECT batches.id FROM batches))
),
opened AS (
    INSERT INTO pgjobs_gate_changes (gate)
    SELECT held.gate
    FROM unfinished
    CROSS JOIN pgjobs_gates_of(unfinished.id, unfinished.tenant_id, unfinished.batch_id, unfinished.group_key) AS held
),
readers AS MATERIALIZED (
    SELECT job_batches.id,
        pgjobs_batch_has_reader(job_batches.id) AS has_reader
    FROM job_batches
    WHERE job_batches.id = ANY (ARRAY(SELECT purged.batch_id FROM purged))
),
outcomes AS (
    INSERT INTO pgjobs_batch_outcomes (batch_id, job_id, status, fingerprint, job_name, result)
    SELECT purged.batch_id,
        purged.id,
        purged.status,
        purged.fingerprint,
        purged.job_name,
        @saved_result(purged, readers.has_reader)
    FROM purged
    JOIN readers ON readers.id = purged.batch_id
    ON CONFLICT (batch_id, job_id) DO NOTHING
),
successors AS (
    @keep_successors(
        purged, job_places.gate = ANY (ARRAY(SELECT finished.key_gate FROM finished UNION SELECT unfinished.key_gate FROM unfinished))
    )
),
noted AS (
    UPDATE job_dependencies
    SET status = purged.status,
        fingerprint = purged.fingerprint,
        result = purged.result,
        parent_name = purged.job_name
    FROM purged
    WHERE job_dependencies.parent_id = purged.id
        AND job_dependencies.status IS NULL
        AND job_dependencies.job_id <> ALL (ARRAY(SELECT purged.id FROM purged))
)
SELECT purged.id,
    purged.tenant_id
FROM purged


-- administer/list_payload_files: find the files that the arguments of the next batch of jobs refer to.
--
-- after_id  bigint  the last id that was examined
-- limit     int     jobs to examine
--
-- Reads both tables in one snapshot, so that a job that finishes or is redriven meanwhile is not missed.
--
-- Returns one row: the `names` of the files, and the `last_id` examined, null at the end of the tables.
--         A batch that isn't full is the end: on a busy site, none is ever empty.
-- Locks   nothing.
-- Index   jobs_active_pkey, jobs_completed_pkey, in every partition
WITH jobs AS MATERIALIZED (
    (SELECT id, payload FROM jobs_active WHERE id > %(after_id)s::bigint ORDER BY id LIMIT %(limit)s::integer)
    UNION ALL
    (SELECT id, payload FROM jobs_completed WHERE id > %(after_id)s::bigint ORDER BY id LIMIT %(limit)s::integer)
    ORDER BY id
    LIMIT %(limit)s::integer
)
SELECT ARRAY(SELECT jsonb_path_query(payload, '$.*."$file"[0]') #>> '{}' FROM jobs) AS names,
    (SELECT max(id) FROM jobs HAVING count(*) = %(limit)s::integer) AS last_id


-- administer/erase_jobs: remove all potentially personal data from finished jobs and their related rows.
--
-- ids  bigint[]
--
-- The job's name, timestamps, attempt count and status are kept. The payload is marked as erased, so that a redrive
-- skips the job. A result is marked as erased too, because a missing one would be read as None.
--
-- If one of the jobs has an unfinished successor, run lock_cancellations first. Otherwise this could miss the copy of
-- the result that the successor gets.
--
-- Returns the number of `jobs`.
-- Locks   their rows, until commit.
-- Index   jobs_completed_pkey, in every partition
WITH found AS MATERIALIZED (
    SELECT job.id,
        job.completed_at
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL (
        SELECT jobs_completed.id,
            jobs_completed.completed_at
        FROM jobs_completed
        WHERE jobs_completed.id = wanted.id
        LIMIT 1
    ) AS job
),
jobs AS (
    UPDATE jobs_completed
    SET payload = '{"$erased": true}',
        result = CASE WHEN jobs_completed.result <> 'null' THEN @ERASED_RESULT END,
        -- Keep the names of the job's files until the files are deleted, so that a later erasure can
        -- finish deleting them. The other two entries say nothing about a person.
        meta = nullif(
            jsonb_strip_nulls(jsonb_build_object(
                'kept_files', nullif(coalesce(
                    jobs_completed.meta -> 'kept_files',
                    jsonb_path_query_array(jobs_completed.payload, '$.*."$file"[0] ? (@ like_regex "^pgjobs/[0-9a-f/-]+[.]json$")')
                ), '[]'),
                'result_token', jobs_completed.meta -> 'result_token',
                'offboarded', jobs_completed.meta -> 'offboarded'
            )),
            '{}'
        ),
        idempotency_key = NULL,
        group_key = NULL,
        error_message = NULL,
        cause_gate = NULL,
        log = NULL
    FROM found
    WHERE jobs_completed.id = ANY (ARRAY(SELECT found.id FROM found))
        AND jobs_completed.id = found.id
        AND jobs_completed.completed_at = found.completed_at
    RETURNING jobs_completed.id,
        jobs_completed.batch_id
),
keys AS (@delete_for_jobs(job_keys, %(ids)s::bigint[])),
gone_@PART AS (@delete_for_jobs(@PART, %(ids)s::bigint[])),
places AS (@delete_for_jobs(job_places, %(ids)s::bigint[])),
seats AS (@delete_for_jobs(job_seats, %(ids)s::bigint[])),
-- A successor that was not needed has a copy of the result of one of these jobs. Erase only that copy, because the
-- successor may be another person's job.
spares AS MATERIALIZED (
    SELECT spare.id, spare.completed_at, spare.batch_id
    FROM @spare_successors(%(ids)s::bigint[]) AS spare
    WHERE spare.id <> ALL (%(ids)s::bigint[])
),
copies AS (
    UPDATE jobs_completed
    SET result = @ERASED_RESULT
    FROM spares
    WHERE jobs_completed.id = ANY (ARRAY(SELECT spares.id FROM spares))
        AND jobs_completed.id = spares.id
        AND jobs_completed.completed_at = spares.completed_at
        AND jobs_completed.result <> 'null'
),
-- The copies of a job's result that were saved for its dependents.
results AS (
    UPDATE job_dependencies
    SET result = @ERASED_RESULT
    WHERE job_dependencies.parent_id = ANY (%(ids)s::bigint[])
        AND job_dependencies.result <> 'null'
),
outcomes AS (
    UPDATE pgjobs_batch_outcomes AS kept
    SET result = @ERASED_RESULT
    WHERE kept.job_id = ANY (%(ids)s::bigint[])
        AND kept.result <> 'null'
),
-- A job that has waited for these reads their outcomes again in its next attempt.
waits AS (
    UPDATE pgjobs_steps AS step
    SET result = NULL
    WHERE step.awaited_id = ANY (
            %(ids)s::bigint[] || ARRAY(
                SELECT jobs.batch_id
                FROM jobs
                UNION
                SELECT unnest(ARRAY[spares.id, spares.batch_id])
                FROM spares
                UNION
                SELECT job_batches.id
                FROM job_batches
                CROSS JOIN jsonb_array_elements_text(job_batches.outsiders) AS outsider (id)
                WHERE job_batches.outsiders <> '[]'
                    AND outsider.id::bigint = ANY (%(ids)s::bigint[] || ARRAY(SELECT spares.id FROM spares))
            )
        )
        AND step.job_id <> ALL (%(ids)s::bigint[])
        AND step.result IS NOT NULL
        AND NOT step.timed_out
),
tickets AS (@delete_for_jobs(pgjobs_tickets, %(ids)s::bigint[])),
reservations AS (@delete_for_jobs(pgjobs_reservations, %(ids)s::bigint[]))
SELECT count(*) AS jobs
FROM jobs


-- administer/erase_attempts: remove the errors and logs of jobs' attempts, which may contain any data.
--
-- ids  bigint[]  the jobs
--
-- Each error's class and fingerprint are kept, because errors are counted by them.
--
-- Returns the number of `attempts`.
-- Locks   their rows, until commit.
-- Index   job_attempts_pkey, in every partition
WITH erased AS (
    UPDATE job_attempts
    SET error_message = NULL,
        traceback = NULL,
        log = NULL
    WHERE job_attempts.job_id = ANY (ARRAY(SELECT unnest(%(ids)s::bigint[])))
    RETURNING job_attempts.job_id
)
SELECT count(*) AS attempts
FROM erased


-- administer/erase_text: remove a string from the records that do not belong to a single job.
--
-- text  text  as a regular expression from `Texts.patterns`; matched case-insensitively
--
-- Where they contain it, this clears batch names, the details and reasons of audit log entries, the reasons
-- of bulk actions and pauses, and the saved results of deleted jobs. It deletes the keys that contain it,
-- and what limits and circuit breakers have counted for them.
--
-- Returns the number of audit log `entries` that were changed, and that of the other lasting `records`.
-- Locks   those rows, until commit.
WITH entries AS (
    UPDATE admin_audit_log
    SET details = '{"erased": true}',
        reason = '',
        subject = CASE
            WHEN @mentions(admin_audit_log.subject) THEN ''
            ELSE admin_audit_log.subject
        END
    WHERE @mentions(concat_ws(' ', admin_audit_log.subject, admin_audit_log.reason))
        OR @json_mentions(admin_audit_log.details)
    RETURNING admin_audit_log.id
),
acts AS (
    UPDATE bulk_acts
    SET reason = ''
    WHERE @mentions(bulk_acts.reason)
    RETURNING 1
),
pauses AS (
    UPDATE queue_config
    SET pause_reason = ''
    WHERE @mentions(queue_config.pause_reason)
    RETURNING 1
),
job_pauses AS (
    UPDATE pgjobs_job_pauses AS pause
    SET pause_reason = ''
    WHERE @mentions(pause.pause_reason)
    RETURNING 1
),
batches AS (
    UPDATE job_batches
    SET name = ''
    WHERE @mentions(job_batches.name)
    RETURNING 1
),
keys AS (
    DELETE FROM job_keys
    WHERE @mentions(job_keys.idempotency_key)
    RETURNING 1
),
uses AS (
    DELETE FROM limit_uses
    WHERE @mentions(limit_uses.gate)
    RETURNING 1
),
breaker_keys AS (
    DELETE FROM breakers
    WHERE breakers.keyed_by IS NOT NULL
        AND @mentions(concat_ws(' ', breakers.name, breakers.reason))
    RETURNING 1
),
breaker_reasons AS (
    UPDATE breakers
    SET reason = ''
    WHERE breakers.keyed_by IS NULL
        AND @mentions(breakers.reason)
    RETURNING 1
),
results AS (
    UPDATE job_dependencies
    SET result = @ERASED_RESULT
    WHERE @json_mentions(job_dependencies.result)
    RETURNING 1
),
batch_results AS (
    UPDATE pgjobs_batch_outcomes AS kept
    SET result = @ERASED_RESULT
    WHERE @json_mentions(kept.result)
    RETURNING 1
),
changes AS (
    DELETE FROM pgjobs_gate_changes
    WHERE @mentions(pgjobs_gate_changes.gate COLLATE "default")
),
-- The state may quote one of the project's statements. The maintenance process soon rewrites it.
facts AS (
    DELETE FROM database_state
    WHERE @json_mentions(database_state.facts)
),
-- An alert may name a schedule or quote a pause's reason. Take the lease from the process that watches the alerts, or
-- it would write the old state back.
alerts AS (
    UPDATE pgjobs_alerts
    SET state = '{}',
        watcher_id = ''
    WHERE @json_mentions(pgjobs_alerts.state)
    RETURNING 1
),
outcomes AS (
    DELETE FROM outcome_counts
    WHERE @mentions(outcome_counts.subject)
    RETURNING 1
)
SELECT (SELECT count(*) FROM entries) AS entries,
    count(*) AS records
FROM (
    TABLE acts
    UNION ALL TABLE pauses
    UNION ALL TABLE job_pauses
    UNION ALL TABLE batches
    UNION ALL TABLE keys
    UNION ALL TABLE uses
    UNION ALL TABLE breaker_keys
    UNION ALL TABLE breaker_reasons
    UNION ALL TABLE results
    UNION ALL TABLE batch_results
    UNION ALL TABLE alerts
    UNION ALL TABLE outcomes
) AS changed
