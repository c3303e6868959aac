SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
CREATE SCHEMA old_jobs;
CREATE TYPE old_jobs.basis AS (
	writes integer[],
	heads bigint[],
	digests bytea[]
);
CREATE TYPE old_jobs.new_record AS (
	write integer,
	counter integer,
	at bigint,
	checksum bigint,
	kind text,
	phase text,
	stream bytea,
	key bytea,
	body bytea,
	chained bytea
);
CREATE TYPE old_jobs.query AS (
	method text,
	keys bytea[],
	low bytea,
	high bytea,
	stream bytea,
	"position" bigint,
	count bigint,
	bytes bigint,
	positions bigint[]
);
CREATE TYPE old_jobs.read AS (
	write integer,
	query old_jobs.query,
	digest bytea
);
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE old_jobs.log (
    "position" bigint NOT NULL,
    sequence bigint,
    at bigint NOT NULL,
    checksum bigint NOT NULL,
    digest bytea NOT NULL,
    kind text NOT NULL,
    phase text,
    stream bytea,
    key bytea,
    body bytea NOT NULL
);
CREATE TABLE old_jobs.map (
    "position" bigint NOT NULL,
    key bytea NOT NULL,
    value bytea
)
WITH (autovacuum_vacuum_scale_factor='0.01');
CREATE TYPE old_jobs.rewrites AS (
	records old_jobs.log[],
	removed bigint[],
	rows old_jobs.map[]
);
CREATE TYPE old_jobs.stage AS (
	guard_keys bytea[],
	guard_positions bigint[],
	guard_writes integer[],
	guard_indexes integer[],
	records old_jobs.new_record[],
	change_writes integer[],
	change_keys bytea[],
	change_values bytea[],
	change_records integer[],
	counter_count integer
);
CREATE TYPE old_jobs.wanted_range AS (
	write integer,
	low bytea,
	high bytea
);
CREATE TYPE old_jobs.batch AS (
	owner bigint,
	number bigint,
	write_count integer,
	stages old_jobs.stage[],
	new_work integer[],
	bases old_jobs.basis[],
	reads old_jobs.read[],
	rewrites old_jobs.rewrites,
	wanted old_jobs.wanted_range[],
	reserve_for bigint,
	unlocked_if_rejected integer[]
);
CREATE TYPE old_jobs.key_range AS (
	low bytea,
	high bytea
);
CREATE TYPE old_jobs.migration_step AS (
	name text,
	previous_token text,
	token text,
	low bytea,
	high bytea,
	kept_tables bytea[],
	deletes bytea[],
	puts old_jobs.map[],
	format_version integer
);
CREATE TYPE old_jobs.move_step AS (
	name text,
	copier text,
	mark bytea,
	journal_id text,
	created_at bigint,
	failover text,
	owners bigint[],
	after bigint,
	through bigint,
	records old_jobs.log[],
	puts old_jobs.map[]
);
CREATE TYPE old_jobs.response AS (
	reply bytea,
	needs_barrier boolean
);
CREATE TYPE old_jobs.witness AS (
	restored_at bigint,
	changed_at bigint,
	head bigint,
	digest bytea,
	journal_id text,
	failover text
);
CREATE FUNCTION old_jobs.answer_queries(known old_jobs.witness, queries old_jobs.query[]) RETURNS old_jobs.response
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    AS $$
DECLARE
    state "old_jobs".witness := "old_jobs".checked_state(known);
    q "old_jobs".query;
    results bytea := "old_jobs".pack_list(cardinality(queries), ''::bytea);
BEGIN
    FOREACH q IN ARRAY queries LOOP
        results := results || "old_jobs".run_query(q);
    END LOOP;
    RETURN ("old_jobs".pack_reply(state, results), NOT state *= known AND NOT pg_is_in_recovery());
END $$;
CREATE FUNCTION old_jobs.answer_without_lock(known old_jobs.witness, b old_jobs.batch, statuses bytea) RETURNS old_jobs.response
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    s "old_jobs".stage := b.stages[1];
    first_guards integer := cardinality(array_positions(s.guard_writes, 0));
    checked record;
    results bytea := '';
    write integer;
    state "old_jobs".witness;
BEGIN
    -- Usually the first write shows that the lock is needed.
    IF b.unlocked_if_rejected[1] = 0
        AND "old_jobs".positions_of(s.guard_keys[:first_guards]) = s.guard_positions[:first_guards]
    THEN
        RETURN NULL;
    END IF;
    IF b.reads IS NOT NULL OR b.bases IS NOT NULL THEN
        statuses := "old_jobs".check_reads(b, statuses);
    END IF;
    FOREACH s IN ARRAY b.stages LOOP
        checked := "old_jobs".check_guards(s, statuses);
        statuses := checked.statuses;
        results := results || E'\\x92'::bytea || checked.rows || E'\\x90'::bytea;
    END LOOP;
    FOREACH write IN ARRAY b.unlocked_if_rejected LOOP
        IF get_byte(statuses, write) = ascii('a') THEN
            RETURN NULL;
        END IF;
    END LOOP;
    state := "old_jobs".checked_state(known);
    IF state.restored_at <> known.restored_at THEN
        RETURN NULL;
    END IF;
    RETURN ("old_jobs".pack_reply(state, "old_jobs".pack_batch(b, state.head, statuses, results)), NOT state *= known);
END $$;
CREATE FUNCTION old_jobs.apply_action(action text, argument jsonb) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '2s'
    SET jit TO 'off'
    AS $$
BEGIN
    CASE action
    WHEN 'open', 'heartbeat' THEN
        INSERT INTO "old_jobs".heartbeats
        SELECT owner, host, pid, process_start, process_scope
        FROM jsonb_populate_record(CAST(NULL AS "old_jobs".heartbeats), argument)
        ON CONFLICT (owner) DO UPDATE SET seen_at = excluded.seen_at;
        IF action = 'open' THEN
            PERFORM "old_jobs".delete_expired_owners(100);  -- more than this call adds, but few enough to be quick
        END IF;
    WHEN 'close', 'retire' THEN
        -- An owner from another store, or from lost history, has no row.
        INSERT INTO "old_jobs".heartbeats VALUES (argument::bigint, '', 0, 0, '') ON CONFLICT DO NOTHING;
        UPDATE "old_jobs".heartbeats SET ended_at = clock_timestamp() WHERE owner = argument::bigint AND ended_at IS NULL;
        DELETE FROM "old_jobs".receipts WHERE action = 'close' AND owner = argument::bigint
            AND batch < (SELECT max(batch) FROM "old_jobs".receipts WHERE owner = argument::bigint);
    WHEN 'review_history', 'mark_restored' THEN
        PERFORM "old_jobs".review_history(
            jsonb_populate_record(CAST(NULL AS "old_jobs".witness), argument), action = 'mark_restored');
    WHEN 'trim' THEN
        PERFORM "old_jobs".delete_expired_owners(NULL::integer);
        DELETE FROM "old_jobs".receipts AS old
        WHERE batch < (SELECT max(batch) FROM "old_jobs".receipts WHERE owner = old.owner);
        DELETE FROM "old_jobs".reservations WHERE expires_at < "old_jobs".clock();
    END CASE;
END $$;
CREATE FUNCTION old_jobs.apply_batch(known old_jobs.witness, b old_jobs.batch) RETURNS old_jobs.response
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET lock_timeout TO '2s'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    AS $$
DECLARE
    statuses bytea := textsend(repeat('a', b.write_count));
    response "old_jobs".response;
    state "old_jobs".witness;
    now bigint;
    last_batch bigint;
    has_ended boolean;
    has_reservations boolean;
    first_head bigint;
    link bytea;
    s "old_jobs".stage;
    checked record;
    applied record;
    result bytea := '';
BEGIN
    IF b.unlocked_if_rejected IS NOT NULL THEN
        response := "old_jobs".answer_without_lock(known, b, statuses);
        IF response.reply IS NOT NULL THEN
            RETURN response;
        END IF;
    END IF;
    LOCK "old_jobs".writer_lock IN EXCLUSIVE MODE;
    state := "old_jobs".checked_state(known);
    now := "old_jobs".clock();
    SELECT (SELECT batch FROM "old_jobs".receipts WHERE owner = b.owner ORDER BY batch DESC LIMIT 1),
        (SELECT ended_at IS NOT NULL FROM "old_jobs".heartbeats WHERE owner = b.owner),
        EXISTS (SELECT FROM "old_jobs".reservations WHERE expires_at > now)
    INTO last_batch, has_ended, has_reservations;
    IF last_batch = b.number THEN
        SELECT results INTO STRICT result FROM "old_jobs".receipts WHERE owner = b.owner AND batch = b.number;
        RETURN ("old_jobs".pack_reply(state, result), true);
    ELSIF last_batch > b.number THEN
        RAISE 'batch % arrived after batch %', b.number, last_batch;
    END IF;
    IF state.restored_at <> known.restored_at THEN
        statuses := textsend(repeat('r', b.write_count));
    END IF;
    IF has_reservations THEN
        statuses := "old_jobs".reject(statuses, 'r'::text, "old_jobs".yielding_writes(b, now));
    END IF;
    IF has_ended THEN
        statuses := "old_jobs".reject(statuses, 'e'::text, b.new_work);
    END IF;
    -- The client ensures that no decision has read a row that an earlier write of the batch changes.
    IF b.reads IS NOT NULL OR b.bases IS NOT NULL THEN
        statuses := "old_jobs".check_reads(b, statuses);
    END IF;
    first_head := state.head;
    link := state.digest;
    IF link IS NULL THEN
        link := substr(sha256(textsend(state.journal_id)), 1, 16);
    END IF;
    FOREACH s IN ARRAY b.stages LOOP
        checked := "old_jobs".check_guards(s, statuses);
        statuses := checked.statuses;
        applied := "old_jobs".apply_stage(s, statuses, state.head, link);
        state.head := applied.head;
        link := applied.link;
        result := result || E'\\x92'::bytea || checked.rows || applied.packed_counts;
    END LOOP;
    IF state.head > first_head THEN
        state.digest := link;
    END IF;
    IF (b.rewrites).records IS NOT NULL AND get_byte(statuses, b.write_count - 1) = ascii('a') THEN
        PERFORM "old_jobs".apply_rewrites(b.rewrites);
    END IF;
    IF b.reserve_for IS NOT NULL THEN
        PERFORM "old_jobs".reserve(b, statuses, now);
    END IF;
    -- Only an owner's last receipt is needed. Deleting the others together is cheaper than deleting one each time.
    IF b.number / 64 > last_batch / 64 THEN
        DELETE FROM "old_jobs".receipts WHERE owner = b.owner;
    END IF;
    result := "old_jobs".pack_batch(b, first_head, statuses, result);
    state.changed_at := greatest(now, state.changed_at + 1);
    INSERT INTO "old_jobs".receipts VALUES (state.changed_at, b.owner, b.number, result);
    RETURN ("old_jobs".pack_reply(state, result), true);
END $$;
CREATE FUNCTION old_jobs.apply_migration_step(request jsonb) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '2s'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
DECLARE
    s "old_jobs".migration_step := jsonb_populate_record(CAST(NULL AS "old_jobs".migration_step), request);
BEGIN
    UPDATE "old_jobs".header SET migration_token = s.token
    WHERE format_version < s.format_version AND (s.name = 'start' OR migration_token = s.previous_token);
    IF NOT FOUND THEN
        RAISE 'another process has taken over the migration, or a crash has undone a step' USING ERRCODE = 'JR011';
    END IF;
    CASE s.name
    WHEN 'start' THEN
        NULL;
    WHEN 'clear_rows' THEN
        DELETE FROM "old_jobs".map WHERE key > s.low AND key <= s.high AND substr(key, 1, 1) <> ALL (s.kept_tables);
    WHEN 'change_rows' THEN
        DELETE FROM "old_jobs".map WHERE key = ANY (s.deletes);
        INSERT INTO "old_jobs".map SELECT * FROM unnest(s.puts)
        ON CONFLICT (key) DO UPDATE SET position = excluded.position, value = excluded.value;
    WHEN 'finish' THEN
        UPDATE "old_jobs".header SET (format_version, migration_token) = (s.format_version, NULL);
    END CASE;
END $$;
CREATE FUNCTION old_jobs.apply_move_step(request jsonb) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET lock_timeout TO '2s'
    AS $$
DECLARE
    s "old_jobs".move_step := jsonb_populate_record(CAST(NULL AS "old_jobs".move_step), request);
    move_key bytea := E'\\x01'::bytea || 'move';
    h "old_jobs".header;
BEGIN
    LOCK "old_jobs".writer_lock IN EXCLUSIVE MODE;
    SELECT * INTO STRICT h FROM "old_jobs".header;
    IF s.name NOT IN ('receive', 'seal') AND h.copier IS DISTINCT FROM s.copier THEN
        RAISE 'another process has taken over the copy' USING ERRCODE = 'JR011';
    END IF;
    CASE s.name
    WHEN 'seal' THEN
        -- Unlike a flag, a constraint waits for transactions that have enqueued, and binds those with an old snapshot.
        -- A second seal fails, because the constraints exist.
        ALTER TABLE "old_jobs".map ADD CONSTRAINT journal_was_moved CHECK (key = E'\\x01'::bytea || 'move') NOT VALID;
        ALTER TABLE "old_jobs".log ADD CONSTRAINT journal_was_moved CHECK (false) NOT VALID;
        ALTER TABLE "old_jobs".heartbeats ADD CONSTRAINT journal_was_moved CHECK (false) NOT VALID;
        IF EXISTS (SELECT FROM "old_jobs".heartbeats WHERE ended_at IS NULL AND owner <> ALL (s.owners)) THEN
            RAISE 'another process has opened it' USING ERRCODE = 'JR011';
        END IF;
    WHEN 'receive' THEN
        IF h.copier IS NULL AND NOT EXISTS (SELECT FROM "old_jobs".log) THEN
            LOCK "old_jobs".header;  -- waits for transactions that have enqueued, whose entries clear_rows would delete
        END IF;
        -- Accept an incomplete copy of the same journal, or another journal that is empty.
        IF (h.copier IS NULL OR h.journal_id <> s.journal_id)
            AND (h.journal_id = s.journal_id OR EXISTS (SELECT FROM "old_jobs".log) OR EXISTS (SELECT FROM "old_jobs".map))
        THEN
            RAISE 'the schema contains a journal' USING ERRCODE = 'JR010';
        END IF;
        UPDATE "old_jobs".header SET (journal_id, created_at, copier) = (s.journal_id, s.created_at, s.copier);
    WHEN 'put_log' THEN
        DELETE FROM "old_jobs".log WHERE position > s.after AND position <= s.through;
        INSERT INTO "old_jobs".log SELECT * FROM unnest(s.records);
    WHEN 'clear_rows' THEN
        DELETE FROM "old_jobs".map WHERE key <> move_key;
    WHEN 'put_rows' THEN
        INSERT INTO "old_jobs".map SELECT * FROM unnest(s.puts);
    WHEN 'activate' THEN
        -- The source's owners never write here. Without a row, they would count as silent.
        INSERT INTO "old_jobs".heartbeats (owner, host, pid, process_start, process_scope, ended_at)
        SELECT unnest(s.owners), '', 0, 0, '', now();
        PERFORM setval('"old_jobs".outbox_ids', max(id)) FROM "old_jobs".outbox;
        h := "old_jobs".with_lineage(h, s.failover);
        UPDATE "old_jobs".header
        SET (copier, object_ids, system_id, timeline) = (NULL, h.object_ids, h.system_id, h.timeline);
    END CASE;
    INSERT INTO "old_jobs".map SELECT 0, move_key, s.mark WHERE s.mark IS NOT NULL
    ON CONFLICT (key) DO UPDATE SET value = excluded.value;
END $$;
CREATE FUNCTION old_jobs.apply_rewrites(rewrites old_jobs.rewrites) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    DELETE FROM "old_jobs".log WHERE position = ANY (rewrites.removed);
    UPDATE "old_jobs".log SET (sequence, at, checksum, kind, phase, stream, key, body) = (
        CASE WHEN r.stream IS NOT NULL THEN log.sequence END,
        r.at, r.checksum, r.kind, r.phase, r.stream, r.key, r.body)
    FROM unnest(rewrites.records) AS r WHERE log.position = r.position;
    INSERT INTO "old_jobs".map SELECT * FROM unnest(rewrites.rows)
    ON CONFLICT (key) DO UPDATE SET position = excluded.position, value = excluded.value;
END $$;
CREATE FUNCTION old_jobs.apply_stage(s old_jobs.stage, statuses bytea, INOUT head bigint, INOUT link bytea, OUT packed_counts bytea) RETURNS record
    LANGUAGE plpgsql
    AS $$
DECLARE
    change_writes integer[] := s.change_writes;
    change_values bytea[] := s.change_values;
    change_records integer[] := s.change_records;
    counts bigint[];
    r "old_jobs".new_record;
    n integer := 0;
    -- These are indexed by the number of a record.
    heads bigint[];
    sequences bigint[];
    links bytea[];
BEGIN
    packed_counts := "old_jobs".pack_list(s.counter_count, ''::bytea);
    FOR i IN 1..s.counter_count LOOP
        counts[i] := coalesce((SELECT "old_jobs".to_bigint(value) FROM "old_jobs".map WHERE key = s.change_keys[i]), 0);
        packed_counts := packed_counts || "old_jobs".pack(counts[i]);
    END LOOP;
    heads[0] := head;
    FOREACH r IN ARRAY s.records LOOP
        n := n + 1;
        IF get_byte(statuses, r.write) = ascii('a') THEN
            head := head + 1;
            IF r.counter = 0 THEN
                link := substr(sha256(link || int8send(head) || r.body), 1, 16);
            ELSE
                counts[r.counter] := counts[r.counter] + 1;
                sequences[n] := counts[r.counter];
                link := substr(sha256(link || int8send(head) || int8send(sequences[n]) || r.chained), 1, 16);
                change_writes[r.counter] := r.write;
                change_records[r.counter] := n;
            END IF;
            links[n] := link;
        END IF;
        heads[n] := head;
    END LOOP;
    FOR i IN 1..s.counter_count LOOP
        change_values[i] := int8send(counts[i]);
    END LOOP;
    IF head > heads[0] THEN
        INSERT INTO "old_jobs".log
        SELECT heads[i], sequences[i], at, checksum, links[i], kind, phase, stream, key, body
        FROM (SELECT ordinality::integer AS i, * FROM unnest(s.records) WITH ORDINALITY) AS numbered
        WHERE links[i] IS NOT NULL;
    END IF;
    -- Under the writer lock, no other transaction inserts the same key. MERGE is then cheaper than ON CONFLICT.
    MERGE INTO "old_jobs".map USING (
        SELECT key, value, heads[record] AS position FROM (
            SELECT unnest(change_writes), unnest(s.change_keys), unnest(change_values), unnest(change_records)
        ) AS change (write, key, value, record)
        WHERE get_byte(statuses, write) = ascii('a')
    ) AS change ON map.key = change.key
    WHEN MATCHED AND change.position IS NULL THEN DELETE
    WHEN MATCHED THEN UPDATE SET position = change.position, value = change.value
    WHEN NOT MATCHED AND change.position IS NOT NULL THEN INSERT VALUES (change.position, change.key, change.value);
END $$;
CREATE FUNCTION old_jobs.barrier() RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    -- A SET clause would end before the commit. A cancelled wait for a standby is only reported as a warning.
    RETURN setval('"old_jobs".barriers', 1) || set_config('client_min_messages', 'warning', true)
        || set_config('synchronous_commit',
            CASE current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, true);
END $$;
CREATE FUNCTION old_jobs.check_guards(s old_jobs.stage, INOUT statuses bytea, OUT rows bytea) RETURNS record
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    actual bigint[] := "old_jobs".positions_of(s.guard_keys);
BEGIN
    IF actual = s.guard_positions AND position('c' IN statuses) = 0 THEN
        rows := E'\\x90';
        RETURN;
    END IF;
    DECLARE
        -- An element of a variable is much cheaper to get than an element of a field.
        keys bytea[] := s.guard_keys;
        expected bigint[] := s.guard_positions;
        writes integer[] := s.guard_writes;
        indexes integer[] := s.guard_indexes;
        wanted bytea[];
    BEGIN
        FOR i IN 1..cardinality(writes) LOOP
            IF actual[indexes[i]] <> expected[indexes[i]] AND get_byte(statuses, writes[i]) = ascii('a') THEN
                statuses := set_byte(statuses, writes[i], ascii('c'));
            END IF;
        END LOOP;
        FOR i IN 1..cardinality(writes) LOOP
            IF get_byte(statuses, writes[i]) = ascii('c') THEN
                wanted := array_append(wanted, keys[indexes[i]]);
            END IF;
        END LOOP;
        rows := "old_jobs".get_rows(wanted);
    END;
END $$;
CREATE FUNCTION old_jobs.check_reads(b old_jobs.batch, statuses bytea) RETURNS bytea
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    read "old_jobs".read;
    basis "old_jobs".basis;
BEGIN
    FOREACH read IN ARRAY coalesce(b.reads, '{}') LOOP
        IF sha256("old_jobs".run_query(read.query)) <> read.digest THEN
            statuses := "old_jobs".reject(statuses, 'r'::text, ARRAY[read.write]);
        END IF;
    END LOOP;
    FOREACH basis IN ARRAY coalesce(b.bases, '{}') LOOP
        IF basis.digests <> ARRAY(
            SELECT (SELECT digest FROM "old_jobs".log WHERE position = head) FROM unnest(basis.heads) AS head)
        THEN
            statuses := "old_jobs".reject(statuses, 'c'::text, basis.writes);
        END IF;
    END LOOP;
    RETURN statuses;
END $$;
CREATE FUNCTION old_jobs.checked_state(known old_jobs.witness) RETURNS old_jobs.witness
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    s record;
BEGIN
    SELECT header AS h, last.digest, coalesce(last.position, 0) AS head,
        coalesce((SELECT at FROM "old_jobs".receipts ORDER BY at DESC LIMIT 1), 0) AS changed_at
    INTO STRICT s
    FROM "old_jobs".header
        LEFT JOIN (SELECT position, digest FROM "old_jobs".log ORDER BY position DESC LIMIT 1) AS last ON true;
    IF (s.h).oldest_client > 2 OR (s.h).journal_id <> known.journal_id THEN
        RAISE 'its schema was replaced, or migrated for a newer release' USING ERRCODE = 'JR002';
    END IF;
    IF known.failover IS NOT NULL AND NOT "old_jobs".with_lineage(s.h, known.failover) *= s.h THEN
        RAISE 'the lineage of the database has changed' USING ERRCODE = 'JR001';
    END IF;
    -- A later mark already accounts for whatever a writer has lost.
    IF ((s.h).restored_at <= known.restored_at OR known.failover IS NULL)
        AND ((s.h).restored_at, s.changed_at, s.digest)
            IS DISTINCT FROM (known.restored_at, known.changed_at, known.digest)
    THEN
        -- If the witness's record has merged into a run of pruned records, its digest cannot be checked.
        IF (s.h).restored_at < known.restored_at OR s.changed_at < known.changed_at OR (known.head > 0 AND (
            SELECT CASE WHEN position = known.head THEN digest = known.digest ELSE kind = 'pruned' END
            FROM "old_jobs".log WHERE position >= known.head ORDER BY position LIMIT 1) IS NOT TRUE)
        THEN
            RAISE 'the database has lost commits that this handle has seen' USING ERRCODE = 'JR001';
        END IF;
    END IF;
    RETURN ((s.h).restored_at, s.changed_at, s.head, s.digest, known.journal_id, known.failover);
END $$;
CREATE FUNCTION old_jobs.clock() RETURNS bigint
    LANGUAGE sql
    RETURN (((date_part('epoch'::text, clock_timestamp()) * ('1000000'::numeric)::double precision))::bigint * 1000);
CREATE PROCEDURE old_jobs.commit_v2(IN known old_jobs.witness, IN b old_jobs.batch, OUT reply bytea)
    LANGUAGE plpgsql
    AS $$
DECLARE
    response "old_jobs".response;
    ignored pg_catalog.text;  -- an assignment is cheaper than PERFORM
BEGIN
    IF pg_catalog.current_setting('transaction_isolation') OPERATOR(pg_catalog.<>) 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    response := "old_jobs".apply_batch(known, b);
    -- Release the lock before the flush, so that all hosts share flushes.
    ignored := pg_catalog.set_config('synchronous_commit', 'off', true);
    COMMIT AND CHAIN;
    IF response.needs_barrier THEN
        ignored := "old_jobs".barrier();
        COMMIT;
    END IF;
    reply := response.reply;
END $$;
CREATE FUNCTION old_jobs.delete_expired_owners(row_count integer) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    cutoff timestamptz := now() - interval '30 days';
    expired bigint[];
BEGIN
    -- An owner without a row counts as silent, so the row stays for as long as the owner has an open intent. The last
    -- receipt identifies the journal's state, so its owner stays too.
    expired := ARRAY(
        SELECT owner FROM "old_jobs".heartbeats
        WHERE opened_at < cutoff AND greatest(seen_at, ended_at) < cutoff
            AND owner IS DISTINCT FROM (SELECT owner FROM "old_jobs".receipts ORDER BY at DESC LIMIT 1)
            AND owner NOT IN (
                SELECT "old_jobs".to_bigint(("old_jobs".unpack(body))[9]) FROM "old_jobs".map JOIN "old_jobs".log USING (position)
                WHERE map.key >= E'\\x70' AND map.key < E'\\x71')  -- OPEN
        ORDER BY opened_at LIMIT row_count FOR UPDATE SKIP LOCKED);
    IF cardinality(expired) > 0 THEN
        DELETE FROM "old_jobs".heartbeats WHERE owner = ANY (expired);
        DELETE FROM "old_jobs".receipts WHERE owner = ANY (expired);
        DELETE FROM "old_jobs".reservations WHERE owner = ANY (expired);
    END IF;
END $$;
CREATE FUNCTION old_jobs.enqueue_v1(expected_id text, entry bytea) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    id bigint := nextval('"old_jobs".outbox_ids');
BEGIN
    IF NOT EXISTS (SELECT FROM "old_jobs".header WHERE journal_id = expected_id AND copier IS NULL) THEN
        RAISE 'this database does not hold journal %; use a connection to the database of the journal', expected_id;
    END IF;
    INSERT INTO "old_jobs".map VALUES (0, E'\\x10'::bytea || int8send(id), entry);  -- OUTBOX
    RETURN id;
END $$;
CREATE FUNCTION old_jobs.get_rows(keys bytea[]) RETURNS bytea
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (
        SELECT "old_jobs".pack_list(count(*)::integer, string_agg(
            "old_jobs".pack_row(map.key, map.position, value, sequence, checksum, body), '' ORDER BY map.key))
        FROM "old_jobs".map LEFT JOIN "old_jobs".log ON value IS NULL AND log.position = map.position
        WHERE map.key = ANY (keys));
END $$;
CREATE PROCEDURE old_jobs.grant_access(IN role name, IN access text)
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    IF access NOT IN ('reader', 'writer', 'enqueuer') THEN
        RAISE 'access must be reader, writer or enqueuer, not %', access;
    END IF;
    EXECUTE format('GRANT USAGE ON SCHEMA "old_jobs" TO %I', role);
    IF access <> 'reader' THEN
        EXECUTE format('GRANT EXECUTE ON FUNCTION "old_jobs".enqueue_v1 TO %I', role);
    END IF;
    IF access = 'enqueuer' THEN
        RETURN;
    END IF;
    EXECUTE format('GRANT SELECT ON ALL TABLES IN SCHEMA "old_jobs" TO %I', role);
    EXECUTE format('GRANT EXECUTE ON FUNCTION "old_jobs".answer_queries, "old_jobs".barrier TO %I', role);
    IF access = 'writer' THEN
        EXECUTE format('GRANT EXECUTE ON FUNCTION "old_jobs".apply_batch, "old_jobs".apply_action TO %I', role);
    END IF;
END $$;
CREATE FUNCTION old_jobs.hash_log_v2(after bigint, through bigint) RETURNS bytea
    LANGUAGE sql STABLE
    RETURN (SELECT sha256(string_agg(((int8send(log."position") || log.digest) || log.body), '\x'::bytea ORDER BY log."position")) AS sha256 FROM old_jobs.log WHERE ((log."position" > hash_log_v2.after) AND (log."position" <= hash_log_v2.through)));
CREATE PROCEDURE old_jobs.manage_v2(IN action text, IN argument jsonb, OUT now bigint)
    LANGUAGE plpgsql
    AS $$
BEGIN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    PERFORM "old_jobs".apply_action(action, argument), pg_catalog.set_config('synchronous_commit', 'off', true);
    COMMIT AND CHAIN;
    IF action OPERATOR(pg_catalog.<>) 'heartbeat' THEN
        PERFORM "old_jobs".barrier();
        COMMIT;
    END IF;
    now := "old_jobs".clock();
END $$;
CREATE PROCEDURE old_jobs.migrate_v2(IN request jsonb)
    LANGUAGE plpgsql
    AS $$
BEGIN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    PERFORM "old_jobs".apply_migration_step(request), "old_jobs".barrier();
    COMMIT;
END $$;
CREATE PROCEDURE old_jobs.move_v2(IN request jsonb)
    LANGUAGE plpgsql
    AS $$
BEGIN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    PERFORM "old_jobs".apply_move_step(request), "old_jobs".barrier();
    COMMIT;
END $$;
CREATE FUNCTION old_jobs.pack(data bytea) RETURNS bytea
    LANGUAGE sql IMMUTABLE
    RETURN COALESCE((('\xc6'::bytea || int4send(length(data))) || data), '\xc0'::bytea);
CREATE FUNCTION old_jobs.pack(number bigint) RETURNS bytea
    LANGUAGE sql IMMUTABLE
    RETURN COALESCE(('\xd3'::bytea || int8send(number)), '\xc0'::bytea);
CREATE FUNCTION old_jobs.pack_list(count integer, items bytea) RETURNS bytea
    LANGUAGE sql IMMUTABLE
    RETURN (('\xdd'::bytea || int4send(count)) || COALESCE(items, '\x'::bytea));
CREATE FUNCTION old_jobs.pack_batch(b old_jobs.batch, head bigint, statuses bytea, stages bytea) RETURNS bytea
    LANGUAGE sql IMMUTABLE
    RETURN ((('\x93'::bytea || old_jobs.pack(head)) || old_jobs.pack(statuses)) || old_jobs.pack_list(cardinality((b).stages), stages));
CREATE FUNCTION old_jobs.pack_reply(state old_jobs.witness, result bytea) RETURNS bytea
    LANGUAGE sql IMMUTABLE
    RETURN ((((('\x95'::bytea || old_jobs.pack((state).restored_at)) || old_jobs.pack((state).changed_at)) || old_jobs.pack((state).head)) || old_jobs.pack((state).digest)) || result);
CREATE FUNCTION old_jobs.pack_row(key bytea, "position" bigint, value bytea, sequence bigint, checksum bigint, body bytea) RETURNS bytea
    LANGUAGE sql IMMUTABLE
    RETURN (((((('\x96'::bytea || old_jobs.pack(key)) || old_jobs.pack("position")) || old_jobs.pack(value)) || old_jobs.pack(sequence)) || old_jobs.pack(checksum)) || old_jobs.pack(body));
CREATE FUNCTION old_jobs.positions_of(keys bytea[]) RETURNS bigint[]
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN ARRAY(SELECT coalesce((SELECT position FROM "old_jobs".map WHERE key = wanted), 0) FROM unnest(keys) AS wanted);
END $$;
CREATE FUNCTION old_jobs.read_unconfirmed_v2(known old_jobs.witness, queries old_jobs.query[]) RETURNS bytea
    LANGUAGE sql STABLE
    RETURN (old_jobs.answer_queries(known, queries)).reply;
CREATE PROCEDURE old_jobs.read_v2(IN known old_jobs.witness, IN queries old_jobs.query[], OUT reply bytea)
    LANGUAGE plpgsql
    AS $$
DECLARE
    response "old_jobs".response := "old_jobs".answer_queries(known, queries);
BEGIN
    IF response.needs_barrier THEN
        IF pg_catalog.current_setting('transaction_read_only')::boolean THEN  -- a common default for reporting roles
            COMMIT;
            SET TRANSACTION READ WRITE;
        END IF;
        PERFORM "old_jobs".barrier();
    END IF;
    COMMIT;
    reply := response.reply;
END $$;
CREATE FUNCTION old_jobs.reject(statuses bytea, status text, writes integer[]) RETURNS bytea
    LANGUAGE plpgsql IMMUTABLE
    AS $$
DECLARE
    write integer;
BEGIN
    FOREACH write IN ARRAY writes LOOP
        IF get_byte(statuses, write) = ascii('a') THEN
            statuses := set_byte(statuses, write, ascii(status));
        END IF;
    END LOOP;
    RETURN statuses;
END $$;
CREATE FUNCTION old_jobs.reserve(b old_jobs.batch, statuses bytea, now bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    wanted "old_jobs".key_range[] := ARRAY(
        SELECT CAST((low, high) AS "old_jobs".key_range) FROM unnest(b.wanted)
        WHERE get_byte(statuses, write) = ascii('r'));
BEGIN
    IF cardinality(wanted) > 0 THEN
        INSERT INTO "old_jobs".reservations VALUES (b.owner, now, "old_jobs".clock() + b.reserve_for, wanted)
        ON CONFLICT (owner) DO UPDATE SET expires_at = excluded.expires_at, ranges = excluded.ranges;
    ELSE
        DELETE FROM "old_jobs".reservations WHERE owner = b.owner;
    END IF;
END $$;
CREATE FUNCTION old_jobs.review_history(known old_jobs.witness, is_forced boolean) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    old "old_jobs".header;
    new "old_jobs".header;
    is_lost boolean;
BEGIN
    LOCK "old_jobs".writer_lock IN EXCLUSIVE MODE;
    SELECT * INTO STRICT old FROM "old_jobs".header;
    new := "old_jobs".with_lineage(old, known.failover);
    UPDATE "old_jobs".header SET (object_ids, system_id, timeline) = (new.object_ids, new.system_id, new.timeline);
    is_lost := is_forced OR old.object_ids <> new.object_ids OR old.system_id <> new.system_id
        OR (old.timeline <> new.timeline AND known.failover <> 'lossless');
    BEGIN
        PERFORM "old_jobs".checked_state(known);
    EXCEPTION WHEN SQLSTATE 'JR001' THEN
        is_lost := true;
    END;
    IF is_lost THEN
        UPDATE "old_jobs".header SET restored_at = greatest("old_jobs".clock(), restored_at + 1, known.restored_at + 1);
        -- A RestoredRow under RESTORED_KEY. d920 starts a string of 32 bytes.
        INSERT INTO "old_jobs".map
        SELECT head, E'\\x01'::bytea || 'restored', "old_jobs".pack_list(3,
            E'\\xd920'::bytea || textsend(replace(gen_random_uuid()::text, '-', ''))
            || "old_jobs".pack(head) || "old_jobs".pack("old_jobs".clock()))
        FROM (SELECT coalesce(max(position), 0) AS head FROM "old_jobs".log) AS last
        ON CONFLICT (key) DO UPDATE SET position = excluded.position, value = excluded.value;
    END IF;
END $$;
CREATE FUNCTION old_jobs.run_query(q old_jobs.query) RETURNS bytea
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    positions bigint[];
BEGIN
    CASE q.method
    WHEN 'get' THEN
        RETURN "old_jobs".get_rows(q.keys);
    WHEN 'head' THEN
        RETURN (SELECT "old_jobs".pack(coalesce(max(position), 0)) FROM "old_jobs".log);
    WHEN 'last_operation' THEN
        RETURN "old_jobs".pack(coalesce((
            SELECT position FROM "old_jobs".log
            WHERE stream >= q.stream AND (stream, position) <= (q.stream, q.position) AND stream <= q.stream
            ORDER BY stream DESC, position DESC LIMIT 1), 0));
    WHEN 'scan' THEN
        RETURN "old_jobs".get_rows(ARRAY(
            SELECT key FROM (
                SELECT key, sum(size) OVER (ORDER BY key) - size AS bytes_before FROM (
                    SELECT key, coalesce(
                        length(value), (SELECT length(body) FROM "old_jobs".log WHERE position = map.position), 0)
                    FROM "old_jobs".map WHERE key >= q.low AND key < q.high ORDER BY key LIMIT q.count
                ) AS page (key, size)
            ) AS sized WHERE bytes_before < q.bytes));
    WHEN 'locate' THEN
        -- The keys are the starts of the ranges, followed by their ends.
        RETURN (
            SELECT "old_jobs".pack_list(count(*)::integer, string_agg(
                E'\\x93'::bytea || "old_jobs".pack(number) || "old_jobs".pack(key) || "old_jobs".pack(position),
                '' ORDER BY number, key))
            FROM unnest(q.keys[:cardinality(q.keys) / 2], q.keys[cardinality(q.keys) / 2 + 1:])
                WITH ORDINALITY AS wanted (low, high, number),
                LATERAL (
                    SELECT key, position FROM "old_jobs".map WHERE key >= low AND key < high ORDER BY key LIMIT q.count
                ) AS found);
    WHEN 'records' THEN
        positions := ARRAY(
            SELECT (SELECT position FROM "old_jobs".log WHERE position >= wanted ORDER BY position LIMIT 1)
            FROM unnest(q.positions) AS wanted);
    WHEN 'log' THEN
        positions := ARRAY(
            SELECT position FROM "old_jobs".log WHERE position > q.position ORDER BY position LIMIT q.count);
    WHEN 'operations' THEN
        positions := ARRAY(
            SELECT position FROM "old_jobs".log WHERE sequence IS NOT NULL AND position > q.position
            ORDER BY position LIMIT q.count);
    WHEN 'stream' THEN
        -- With "stream = q.stream", the planner could filter the whole log in primary key order.
        positions := ARRAY(
            SELECT position FROM "old_jobs".log WHERE (stream, position) > (q.stream, q.position) AND stream <= q.stream
            ORDER BY stream, position LIMIT q.count);
    WHEN 'pruned' THEN
        -- A run of pruned records has one row, at its last position.
        positions := ARRAY(
            SELECT position FROM unnest(q.positions) AS wanted, LATERAL (
                SELECT position, kind FROM "old_jobs".log WHERE position >= wanted ORDER BY position LIMIT 1) AS next
            WHERE kind = 'pruned');
    END CASE;
    RETURN (
        SELECT "old_jobs".pack_list(count(*)::integer, string_agg(
            "old_jobs".pack_row(''::bytea, position, NULL::bytea, sequence, checksum, body), '' ORDER BY position))
        FROM (
            SELECT *, sum(length(body)) OVER (ORDER BY position) - length(body) AS bytes_before
            FROM "old_jobs".log WHERE position = ANY (positions)
        ) AS sized WHERE bytes_before < q.bytes);
END $$;
CREATE FUNCTION old_jobs.to_bigint(data bytea) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    RETURN ((('x'::text || lpad(encode(data, 'hex'::text), 16, '0'::text)))::bit(64))::bigint;
CREATE FUNCTION old_jobs.to_text(data bytea) RETURNS text
    LANGUAGE sql STABLE
    RETURN CASE WHEN (POSITION(('\x00'::bytea) IN (data)) = 0) THEN convert_from(data, 'UTF8'::name) ELSE encode(data, 'escape'::text) END;
CREATE FUNCTION old_jobs.unpack(stored bytea) RETURNS bytea[]
    LANGUAGE plpgsql IMMUTABLE STRICT
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    body bytea := stored || '';  -- decompresses it once
    done integer := CASE get_byte(body, 0) WHEN 220 THEN 3 ELSE 1 END;
    marker integer;
    prefix integer;
    size integer;
    nested_at integer;
    nested integer := 0;  -- the values that the current field still lacks
    fields bytea[];
BEGIN
    WHILE done < length(body) LOOP
        marker := get_byte(body, done);
        IF nested > 0 THEN
            nested := nested - 1;
        ELSE
            nested_at := CASE WHEN marker BETWEEN 144 AND 159 OR marker IN (220, 221) THEN done END;
        END IF;
        IF marker BETWEEN 144 AND 159 THEN  -- fixarray
            prefix := 1;
            size := 0;
            nested := nested + marker - 144;
        ELSIF marker IN (220, 221) THEN  -- array
            prefix := 1 + (2 << (marker - 220));
            size := 0;
            nested := nested + "old_jobs".to_bigint(substr(body, done + 2, prefix - 1));
        ELSIF marker BETWEEN 160 AND 191 THEN  -- fixstr
            prefix := 1;
            size := marker - 160;
        ELSIF marker BETWEEN 204 AND 211 THEN  -- uint, int
            prefix := 1;
            size := 1 << (marker % 4);
        ELSIF marker IN (196, 197, 198, 217, 218, 219) THEN  -- bin, str
            prefix := 1 + (1 << (marker - CASE WHEN marker < 217 THEN 196 ELSE 217 END));
            size := "old_jobs".to_bigint(substr(body, done + 2, prefix - 1));
        ELSE  -- fixint, bool, nil
            prefix := 0;
            size := 1;
        END IF;
        IF nested_at IS NULL THEN
            fields := array_append(fields, CASE WHEN marker <> 192 THEN substr(body, done + prefix + 1, size) END);
        ELSIF nested = 0 THEN
            fields := array_append(fields, substr(body, nested_at + 1, done + prefix + size - nested_at));
        END IF;
        done := done + prefix + size;
    END LOOP;
    RETURN fields;
END $$;
CREATE FUNCTION old_jobs.to_labels(pairs bytea) RETURNS jsonb
    LANGUAGE sql STABLE
    RETURN (SELECT COALESCE(jsonb_object_agg(old_jobs.to_text(label.label[1]), old_jobs.to_text(label.label[2])), '{}'::jsonb) AS "coalesce" FROM unnest(old_jobs.unpack(to_labels.pairs)) pair(pair), LATERAL old_jobs.unpack(pair.pair) label(label));
CREATE FUNCTION old_jobs.to_time(nanoseconds bigint) RETURNS timestamp with time zone
    LANGUAGE sql IMMUTABLE
    RETURN to_timestamp((((nanoseconds)::numeric / '1000000000'::numeric))::double precision);
CREATE FUNCTION old_jobs.unpack_entry(entry bytea) RETURNS bytea[]
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    field bytea[];
BEGIN
    field := "old_jobs".unpack(entry);
    PERFORM "old_jobs".to_text(field[1]), "old_jobs".to_text(field[2]), "old_jobs".to_text(field[3]),
        "old_jobs".to_time("old_jobs".to_bigint(field[4])), "old_jobs".to_text(field[5])::json, "old_jobs".to_text(field[6]);
    RETURN CASE WHEN cardinality(field) >= 5 THEN field END;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
    RETURN NULL;
END $$;
CREATE TABLE old_jobs.header (
    is_only_row boolean DEFAULT true NOT NULL,
    journal_id text DEFAULT replace((gen_random_uuid())::text, '-'::text, ''::text) NOT NULL,
    created_at bigint DEFAULT (EXTRACT(epoch FROM now()) * '1000000000'::numeric) NOT NULL,
    schema_version integer NOT NULL,
    oldest_client integer NOT NULL,
    silent_after interval DEFAULT '00:00:20'::interval NOT NULL,
    restored_at bigint DEFAULT 0 NOT NULL,
    copier text,
    object_ids text,
    system_id bigint,
    timeline text,
    format_version integer DEFAULT 4 NOT NULL,
    migration_token text,
    CONSTRAINT header_is_only_row_check CHECK (is_only_row)
);
CREATE FUNCTION old_jobs.with_lineage(h old_jobs.header, failover text) RETURNS old_jobs.header
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF pg_is_in_recovery() OR NOT current_setting('fsync')::boolean THEN
        RAISE 'the server is a standby or has fsync=off' USING ERRCODE = 'read_only_sql_transaction';
    END IF;
    -- The path of a catalog contains the OID of its database, and is cheaper to get than a row of pg_database.
    h.object_ids := split_part(pg_relation_filepath('pg_class'), '/', -2) || '/' || '"old_jobs".log'::regclass::oid;
    IF failover <> 'unchecked' THEN
        h.system_id := (pg_control_system()).system_identifier;
        -- pg_control_checkpoint() still reports the old timeline after a promotion.
        h.timeline := left(pg_walfile_name(pg_current_wal_lsn()), 8);
    END IF;
    RETURN h;
END $$;
CREATE FUNCTION old_jobs.yielding_writes(b old_jobs.batch, now bigint) RETURNS integer[]
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN ARRAY(
        SELECT change.write
        FROM "old_jobs".reservations, unnest(ranges) AS reserved, unnest(b.stages) AS s, LATERAL (
            SELECT * FROM unnest(s.change_writes, s.change_keys)
            UNION ALL SELECT write, s.change_keys[counter] FROM unnest(s.records) WHERE counter > 0
        ) AS change (write, key)
        WHERE expires_at > now AND change.key >= reserved.low AND change.key < reserved.high
            AND queued_at < coalesce((SELECT queued_at FROM "old_jobs".reservations WHERE owner = b.owner), now));
END $$;
CREATE SEQUENCE old_jobs.barriers
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE VIEW old_jobs.effect_events AS
 SELECT log."position",
    old_jobs.to_time(log.at) AS at,
    old_jobs.to_text(log.key) AS key,
    log.phase,
    old_jobs.to_bigint(field.field[7]) AS attempt,
    (ARRAY['at_most_once'::text, 'idempotent'::text])[old_jobs.to_bigint(field.field[8])] AS guarantee,
    (ARRAY['run'::text, 'reconcile'::text, 'resolve'::text])[old_jobs.to_bigint(field.field[14])] AS via,
    (old_jobs.to_text(NULLIF(field.field[15], '\x'::bytea)))::json AS proof,
    old_jobs.to_text(field.field[16]) AS reason,
    old_jobs.to_text(field.field[17]) AS error,
    lpad(encode(NULLIF(field.field[9], '\x00'::bytea), 'hex'::text), 16, '0'::text) AS owner,
    old_jobs.to_time(old_jobs.to_bigint(field.field[6])) AS first_at
   FROM old_jobs.log,
    LATERAL old_jobs.unpack(log.body) field(field)
  WHERE (log.kind = 'durability/effect'::text);
COMMENT ON VIEW old_jobs.effect_events IS 'The history of all effects. A tuple key is shown as a JSON array.';
CREATE VIEW old_jobs.effects AS
 SELECT event.key,
    event.guarantee,
        CASE event.phase
            WHEN 'released'::text THEN 'intent'::text
            ELSE event.phase
        END AS phase,
    event.attempt AS attempts,
    event.first_at,
    event.at AS last_at,
    event.proof,
    event.via,
    event.reason,
    event.error,
    event.owner,
    map."position"
   FROM (old_jobs.map
     JOIN old_jobs.effect_events event USING ("position"))
  WHERE ((((map.key >= '\x30'::bytea) AND (map.key < '\x31'::bytea)) OR ((map.key >= '\x70'::bytea) AND (map.key < '\x71'::bytea))) AND (event.phase <> 'cleared'::text));
COMMENT ON VIEW old_jobs.effects IS 'The current record of each effect.';
CREATE TABLE old_jobs.heartbeats (
    owner bigint NOT NULL,
    host text NOT NULL,
    pid integer NOT NULL,
    process_start bigint NOT NULL,
    process_scope text NOT NULL,
    opened_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    seen_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    ended_at timestamp with time zone
);
CREATE VIEW old_jobs.jobs AS
 WITH handlers AS (
         SELECT substr(saved.key, 2) AS name,
            field.field[1] AS stream,
            GREATEST(old_jobs.to_bigint(field.field[2]), old_jobs.to_bigint((old_jobs.unpack(cursor.value))[1])) AS seen
           FROM ((old_jobs.map saved
             CROSS JOIN LATERAL old_jobs.unpack(saved.value) field(field))
             LEFT JOIN old_jobs.map cursor ON ((cursor.key = (('\x02'::bytea || '\x68616e646c65723a'::bytea) || substr(saved.key, 2)))))
          WHERE ((saved.key >= '\x06'::bytea) AND (saved.key < '\x07'::bytea))
        ), backlog AS MATERIALIZED (
         SELECT handlers.name,
            log.stream,
            log."position",
            log.at,
            field.field[3] AS epoch,
            field.field[4] AS op_id
           FROM (handlers
             JOIN old_jobs.log ON (((log.stream = handlers.stream) AND (log."position" > handlers.seen)))),
            LATERAL old_jobs.unpack(log.body) field(field)
          WHERE ((field.field[8] <> '\x'::bytea) AND (NOT (EXISTS ( SELECT
                   FROM old_jobs.map
                  WHERE (map.key = ((('\x29'::bytea || int8send(log."position")) || substr(int4send(length(handlers.name)), 4)) || handlers.name))))))
        ), options AS MATERIALIZED (
         SELECT log.kind,
            old_jobs.unpack(log.body) AS field
           FROM old_jobs.log
          WHERE ((log."position" > ( SELECT min(backlog."position") AS min
                   FROM backlog)) AND (log.kind = ANY (ARRAY['durability/labels'::text, 'durability/submission'::text])))
        )
 SELECT old_jobs.to_text(field.field[2]) AS handler,
    old_jobs.to_text(field.field[5]) AS id,
    old_jobs.to_text(field.field[10]) AS status,
    old_jobs.to_text(field.field[17]) AS reason,
    old_jobs.to_text(field.field[18]) AS error,
    (old_jobs.to_text(NULLIF(field.field[19], '\x'::bytea)))::json AS result,
    old_jobs.to_labels(field.field[46]) AS labels,
    old_jobs.to_text(NULLIF(substr(field.field[47], 10), '\x'::bytea)) AS parent_handler,
    old_jobs.to_text(NULLIF(field.field[48], '\x'::bytea)) AS parent_id,
        CASE
            WHEN (field.field[10] = '\x72756e6e696e67'::bytea) THEN old_jobs.to_text(field.field[26])
            ELSE NULL::text
        END AS worker,
    old_jobs.to_bigint(field.field[13]) AS failures,
    old_jobs.to_time(old_jobs.to_bigint(field.field[7])) AS submitted_at,
    old_jobs.to_time(log.at) AS updated_at,
        CASE
            WHEN (field.field[10] = '\x77616974696e67'::bytea) THEN old_jobs.to_time(old_jobs.to_bigint(field.field[16]))
            ELSE NULL::timestamp with time zone
        END AS due_at,
    old_jobs.to_bigint(field.field[6]) AS operation_position
   FROM (old_jobs.map
     JOIN old_jobs.log USING ("position")),
    LATERAL old_jobs.unpack(log.body) field(field)
  WHERE ((map.key >= '\x29'::bytea) AND (map.key < '\x2a'::bytea) AND (log.kind = ANY (ARRAY['durability/job'::text, 'durability/park'::text])) AND (field.field[52] IS DISTINCT FROM '\xc3'::bytea))
UNION ALL
 SELECT old_jobs.to_text(backlog.name) AS handler,
    old_jobs.to_text(backlog.op_id) AS id,
        CASE
            WHEN (not_before.not_before IS NULL) THEN 'pending'::text
            ELSE 'waiting'::text
        END AS status,
        CASE
            WHEN (not_before.not_before IS NOT NULL) THEN 'delay'::text
            ELSE NULL::text
        END AS reason,
    NULL::text AS error,
    NULL::json AS result,
    old_jobs.to_labels(labels.field[8]) AS labels,
    old_jobs.to_text(NULLIF(substr(submission.field[8], 10), '\x'::bytea)) AS parent_handler,
    old_jobs.to_text(NULLIF(submission.field[9], '\x'::bytea)) AS parent_id,
    NULL::text AS worker,
    0 AS failures,
    old_jobs.to_time(backlog.at) AS submitted_at,
    old_jobs.to_time(backlog.at) AS updated_at,
    old_jobs.to_time(not_before.not_before) AS due_at,
    backlog."position" AS operation_position
   FROM ((backlog
     LEFT JOIN options labels ON (((labels.kind = 'durability/labels'::text) AND ((labels.field[2] = backlog.name) AND (labels.field[4] = backlog.epoch) AND (labels.field[5] = backlog.op_id)))))
     LEFT JOIN options submission ON (((submission.kind = 'durability/submission'::text) AND ((submission.field[2] = backlog.stream) AND (submission.field[3] = backlog.epoch) AND (submission.field[4] = backlog.op_id))))),
    LATERAL NULLIF(old_jobs.to_bigint(submission.field[7]), 0) not_before(not_before);
COMMENT ON VIEW old_jobs.jobs IS 'The current state of each job.';
CREATE TABLE old_jobs.receipts (
    at bigint NOT NULL,
    owner bigint NOT NULL,
    batch bigint NOT NULL,
    results bytea NOT NULL
);
CREATE VIEW old_jobs.liveness AS
 SELECT heartbeats.owner,
    heartbeats.host,
    heartbeats.pid,
    heartbeats.process_start,
    heartbeats.process_scope,
    heartbeats.opened_at,
    heartbeats.seen_at,
    heartbeats.ended_at,
    last_seen_at.last_seen_at,
        CASE
            WHEN (heartbeats.ended_at IS NOT NULL) THEN 'ended'::text
            WHEN (GREATEST(last_seen_at.last_seen_at, pg_postmaster_start_time()) > (clock_timestamp() - header.silent_after)) THEN 'alive'::text
            ELSE 'silent'::text
        END AS status
   FROM old_jobs.header,
    old_jobs.heartbeats,
    LATERAL GREATEST(heartbeats.seen_at, ( SELECT old_jobs.to_time(receipts.at) AS to_time
           FROM old_jobs.receipts
          WHERE (receipts.owner = heartbeats.owner)
          ORDER BY receipts.batch DESC
         LIMIT 1)) last_seen_at(last_seen_at);
CREATE VIEW old_jobs.operations AS
 SELECT log."position",
    old_jobs.to_time(log.at) AS at,
    old_jobs.to_text(log.stream) AS stream,
    old_jobs.to_bigint(field.field[3]) AS epoch,
    log.sequence,
    old_jobs.to_text(field.field[4]) AS op_id,
    old_jobs.to_text(field.field[5]) AS actor,
    (old_jobs.to_text(NULLIF(field.field[8], '\x'::bytea)))::json AS operation
   FROM old_jobs.log,
    LATERAL old_jobs.unpack(log.body) field(field)
  WHERE (log.sequence IS NOT NULL);
COMMENT ON VIEW old_jobs.operations IS 'The operations of all epochs. The column operation is null after compaction.';
CREATE VIEW old_jobs.outbox AS
 SELECT old_jobs.to_bigint(substr(map.key, 2)) AS id,
    old_jobs.to_time(old_jobs.to_bigint(field.field[4])) AS at,
    old_jobs.to_text(field.field[1]) AS stream,
    old_jobs.to_text(field.field[2]) AS op_id,
    old_jobs.to_text(field.field[3]) AS actor,
    (old_jobs.to_text(field.field[5]))::json AS operation,
    old_jobs.to_text(field.field[6]) AS reason
   FROM old_jobs.map,
    LATERAL old_jobs.unpack_entry(map.value) field(field)
  WHERE ((map.key >= '\x10'::bytea) AND (map.key < '\x12'::bytea));
COMMENT ON VIEW old_jobs.outbox IS 'Enqueued operations that are not in the log. A refused one has a reason.';
CREATE SEQUENCE old_jobs.outbox_ids
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE VIEW old_jobs.owners AS
 SELECT lpad(to_hex(liveness.owner), 16, '0'::text) AS owner,
    liveness.host,
    liveness.pid,
    liveness.status,
    liveness.opened_at,
    liveness.last_seen_at,
    liveness.ended_at
   FROM old_jobs.liveness;
COMMENT ON VIEW old_jobs.owners IS 'The handles that were opened for writing. The status is alive, silent or ended.';
CREATE TABLE old_jobs.reservations (
    owner bigint NOT NULL,
    queued_at bigint NOT NULL,
    expires_at bigint NOT NULL,
    ranges old_jobs.key_range[] NOT NULL
);
CREATE TABLE old_jobs.writer_lock (
);
INSERT INTO old_jobs.header VALUES (true, '000102030405060708090a0b0c0d0e0f', 1700000000000000000, 2, 2, '00:00:20', 0, NULL, '5/16398', 7723564093277407223, '00000001', 4, NULL);
INSERT INTO old_jobs.heartbeats VALUES (1234605616436508552, '', 0, 0, '', '2026-12-26 10:53:23.933326+00', '2026-12-26 10:53:23.933326+00', '2026-12-26 10:53:23.932856+00');
INSERT INTO old_jobs.log VALUES (1, 1, 1700000000000000000, 3815994903, '\x38371890ac55f4492b9569da7e025eee', 'operation', NULL, '\x636f6d706163746564', NULL, '\x9a01a9636f6d70616374656401a131a0cf17979cfe362a0000c41043258cff783fe7036d8a43033f830adfc40000c41043258cff783fe7036d8a43033f830adf');
INSERT INTO old_jobs.log VALUES (2, 2, 1700000000000000000, 2005680730, '\x30f205d42d251b314397b9f28c2d249f', 'operation', NULL, '\x636f6d706163746564', NULL, '\x9a01a9636f6d70616374656401a132a0cf17979cfe362a0000c41074234e98afe7498fb5daf1f36ac2d78ac4046e756c6c00c400');
INSERT INTO old_jobs.log VALUES (3, NULL, 1700000000000000000, 4072228099, '\xe115f668e2a168ffa0a37e9a354e50c9', 'compaction', NULL, NULL, NULL, '\x9904a9636f6d70616374656401cf17979cfe362a000000000101c2');
INSERT INTO old_jobs.log VALUES (5, NULL, 1700000000000000000, 3915029549, '\xd9800a125660d9cac641581d35dc322d', 'pruned', NULL, NULL, NULL, '\x950604cf17979cfe362a0000c4106d4a1e74e2ec01e92eadb2e3bbb71ef401');
INSERT INTO old_jobs.log VALUES (6, 1, 1700000000000000000, 2057588081, '\xd58b04931273b7b09a7c46bbbefc6978', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a76f726465722d37a3616e6ecf17979cfe362a0000c4108bcbace4a85bfd655264d50663d10000c40b7b226f72646572223a377d00c400');
INSERT INTO old_jobs.log VALUES (7, NULL, 1700000000000000000, 1462283914, '\x2460757a06c68a72754afc17119a0c10', 'durability/effect', 'intent', NULL, '\x5b22c3a95c7530303030222c2d3235362c302c31383434363734343037333730393535313631365d', '\xdc00130201c41b0220c3a900ff00107ffefeff108000108009010000000000000000cf17979cfe362a000000cf17979cfe362a00000101cf1122334455667788c4101af0eb777ab1b3a8a12976724fb48dda000000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (8, NULL, 1700000000000000000, 1538911109, '\x797762f3b0f44991db0358ad31267319', 'durability/effect', 'accepted', NULL, '\x5b22c3a95c7530303030222c2d3235362c302c31383434363734343037333730393535313631365d', '\xdc00130202c41b0220c3a900ff00107ffefeff108000108009010000000000000000cf17979cfe362a000007cf17979cfe362a00000101cf1122334455667788c4101af0eb777ab1b3a8a12976724fb48dda00000001c40c7b226964223a226d2d31227dc0c000c2');
INSERT INTO old_jobs.log VALUES (9, NULL, 1700000000000000000, 1131858720, '\x8eaef85fa221734109798f933f7987d3', 'durability/effect', 'intent', NULL, '\x6f70656e', '\xdc00130201c405016f70656ecf17979cfe362a000000cf17979cfe362a00000101cf1122334455667788c0000000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (10, NULL, 1700000000000000000, 4287625122, '\x01f08d45dc8d03e597e0bd18108fb1ad', 'durability/effect', 'released', NULL, '\x6f70656e', '\xdc00130205c405016f70656ecf17979cfe362a000009cf17979cfe362a00000101cf1122334455667788c0000000c0c0aa72756e2d6661696c6564aa426f6f6d3a20626f6f6dcf17979cfe362a0000c2');
INSERT INTO old_jobs.log VALUES (11, NULL, 1700000000000000000, 2088655053, '\x088ffe7fa7ff7bf6126651f218e7c6b4', 'durability/effect', 'intent', NULL, '\x756e6365727461696e', '\xdc00130201c40a01756e6365727461696ecf17979cfe362a000000cf17979cfe362a00000101cf1122334455667788c0000000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (12, NULL, 1700000000000000000, 2996195323, '\xb482c6c890212f64e88f817b11cd63ac', 'durability/effect', 'released', NULL, '\x756e6365727461696e', '\xdc00130205c40a01756e6365727461696ecf17979cfe362a00000bcf17979cfe362a00000101cf1122334455667788c0000000c0c0aa72756e2d6661696c6564aa426f6f6d3a20626f6f6dcf17979cfe362a0000c2');
INSERT INTO old_jobs.log VALUES (13, NULL, 1700000000000000000, 2437898812, '\xfd6b8b10d5b9fbae90da387bb7e5a9b7', 'durability/effect', 'uncertain', NULL, '\x756e6365727461696e', '\xdc00130203c40a01756e6365727461696ecf17979cfe362a00000ccf17979cfe362a00000101cf1122334455667788c000000002c0c0c000c2');
INSERT INTO old_jobs.log VALUES (14, NULL, 1700000000000000000, 568908506, '\x9b01dfe50c9e49a1c8da959cbddb70d3', 'durability/effect', 'intent', NULL, '\x6c6f6e672d6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b', '\xdc00130201c5025e016c6f6e672d6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6bcf17979cfe362a000000cf17979cfe362a00000101cf1122334455667788c0000000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (15, NULL, 1700000000000000000, 1093837195, '\x9d4fcda8a98eb7060a6039754c4142a0', 'durability/effect', 'failed', NULL, '\x6c6f6e672d6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b', '\xdc00130204c5025e016c6f6e672d6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6bcf17979cfe362a00000ecf17979cfe362a00000101cf1122334455667788c000000001c0ad6e6f742d706572666f726d6564b54e6f74506572666f726d65643a2072656675736564cf17979cfe362a0000c2');
INSERT INTO old_jobs.log VALUES (16, NULL, 1700000000000000000, 793758771, '\xb898a75bfad8145487bda43f77a9072d', 'durability/effect', 'intent', NULL, '\x636c6561726564', '\xdc00130201c40801636c6561726564cf17979cfe362a000000cf17979cfe362a00000102cf1122334455667788c0000000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (17, NULL, 1700000000000000000, 2428652504, '\xe404003f992606e3c22afa289a248be3', 'durability/effect', 'accepted', NULL, '\x636c6561726564', '\xdc00130202c40801636c6561726564cf17979cfe362a000010cf17979cfe362a00000102cf1122334455667788c000000001c40131c0c000c2');
INSERT INTO old_jobs.log VALUES (18, NULL, 1700000000000000000, 1538050443, '\xb125b3e2f201ad9fb614901203b0e353', 'durability/effect', 'cleared', NULL, '\x636c6561726564', '\xdc00130206c40801636c6561726564cf17979cfe362a000011cf17979cfe362a00000102cf1122334455667788c0000000c0c0a5616761696ec000c2');
INSERT INTO old_jobs.log VALUES (19, NULL, 1700000000000000000, 4227855474, '\x370cc13eb2df1f5c4e88f2697d0cb185', 'durability/step', NULL, NULL, '\x73746570', '\x9503c4050173746570cf17979cfe362a0000c40c5b2273746570222c312e355dc0');
INSERT INTO old_jobs.log VALUES (20, 1, 1700000000000000000, 2507580627, '\x7740ce6031276d904c5fee7341ac0cee', 'operation', NULL, '\x72657365742dc3a9', NULL, '\x9a01a872657365742dc3a901a131a0cf17979cfe362a0000c410d6d13014ef18d45030eec6ac0a66eab5c405226f6c642200c400');
INSERT INTO old_jobs.log VALUES (21, NULL, 1700000000000000000, 1994145375, '\x7ac7b689a50624e8728176dbb4d43b2c', 'reset', NULL, NULL, NULL, '\x9505a872657365742dc3a902cf17979cfe362a000000');
INSERT INTO old_jobs.log VALUES (22, 1, 1700000000000000000, 3659908415, '\x642bdaf81497268b000c6a1ba1b966cb', 'operation', NULL, '\x72657365742dc3a9', NULL, '\x9a01a872657365742dc3a902a131a0cf17979cfe362a0000c41080270e39ab5a8e50f949b1287e9432cec405226e65772200c400');
INSERT INTO old_jobs.log VALUES (33, NULL, 1769904000000000000, 41857627, '\xba1cd8957065918442c9999bfaf7e747', 'pruned', NULL, NULL, NULL, '\x950617cf188ff64f868b0000c0c0');
INSERT INTO old_jobs.log VALUES (34, NULL, 1769904000000000000, 4024708213, '\xcc798a29adf8b159d523f845e6749ae2', 'tombstones', NULL, NULL, NULL, '\x9315cf188ff64f868b0000919402cf18867251edfa0000c4104566907373f1ab62983a363a30a76e4001');
INSERT INTO old_jobs.log VALUES (35, 2, 1769904000000000000, 2561531858, '\x9e1a8929caf88aa9188425dfb9f1b35c', 'operation', NULL, '\x707572636861736573', NULL, '\x9a01a970757263686173657301a9636f6d706c65746564a0cf188ff64f868b0000c4107093fda846e50b267da144f7b3683ee1c40b22636f6d706c657465642200c400');
INSERT INTO old_jobs.log VALUES (36, NULL, 1769904000000000000, 21744265, '\x23a995bf7cae0278fce3650de5f3d340', 'durability/labels', NULL, NULL, NULL, '\x980ba56f72646572a970757263686173657301a9636f6d706c65746564cf188ff64f868b0000009192a8637573746f6d6572a9636f6d706c65746564');
INSERT INTO old_jobs.log VALUES (37, 3, 1769904000000000000, 2433815591, '\x323a56f2c00ec9d9ca99a887e098fc32', 'operation', NULL, '\x707572636861736573', NULL, '\x9a01a970757263686173657301a6657261736564a0cf188ff64f868b0000c410973f68194ff020b8f0fcbed1e27e6390c40000c4176572617365643a973f68194ff020b8f0fcbed1e27e6390');
INSERT INTO old_jobs.log VALUES (38, NULL, 1769904000000000000, 1390842405, '\xf1064cb2e18a8d10489ef678daf07174', 'durability/labels', NULL, NULL, NULL, '\x980ba56f72646572a970757263686173657301a6657261736564cf188ff64f868b00000090');
INSERT INTO old_jobs.log VALUES (39, 4, 1769904000000000000, 3993400996, '\xd0b6dbda75319680edd8824e78b67556', 'operation', NULL, '\x707572636861736573', NULL, '\x9a01a970757263686173657301a8617070726f766564a0cf188ff64f868b0000c41070ab47ec8fbd75027e36d5fae28639b5c40a22617070726f7665642200c400');
INSERT INTO old_jobs.log VALUES (40, NULL, 1769904000000000000, 1091507553, '\xe72b7d0411ed5601246815ce252046fc', 'durability/labels', NULL, NULL, NULL, '\x980ba56f72646572a970757263686173657301a8617070726f766564cf188ff64f868b0000009192a8637573746f6d6572a8617070726f766564');
INSERT INTO old_jobs.log VALUES (41, 5, 1769904000000000000, 616811465, '\x4fb1bb33619a6f91e408b5765e3cb238', 'operation', NULL, '\x707572636861736573', NULL, '\x9a01a970757263686173657301a6706172656e74a0cf188ff64f868b0000c410e31e1f443ba5da4f95255ccebb05e60dc40822706172656e742200c400');
INSERT INTO old_jobs.log VALUES (42, NULL, 1769904000000000000, 892640136, '\xe6217ef2ad658fe17a5dd8434304de8c', 'durability/labels', NULL, NULL, NULL, '\x980ba56f72646572a970757263686173657301a6706172656e74cf188ff64f868b0000009192a8637573746f6d6572a6706172656e74');
INSERT INTO old_jobs.log VALUES (43, 6, 1769904000000000000, 3714737480, '\xe547be3a40a1a87f3c8039be80d63e7d', 'operation', NULL, '\x707572636861736573', NULL, '\x9a01a970757263686173657301a963616e63656c6c6564a0cf188ff64f868b0000c41006234c1cf33df85364aedb5de2e65dc2c40b2263616e63656c6c65642200c400');
INSERT INTO old_jobs.log VALUES (44, NULL, 1769904000000000000, 3903923074, '\xc462bf9ecedd83581a7af26c52798965', 'durability/labels', NULL, NULL, NULL, '\x980ba56f72646572a970757263686173657301a963616e63656c6c6564cf188ff64f868b0000009192a8637573746f6d6572a963616e63656c6c6564');
INSERT INTO old_jobs.log VALUES (45, 7, 1769904000000000000, 3372257894, '\x3ac1a785ac38cdb6ed7a88d9d9d87532', 'operation', NULL, '\x707572636861736573', NULL, '\x9a01a970757263686173657301a9756e6365727461696ea0cf188ff64f868b0000c41006f0ce347185bdee8b5081b9f3d31f26c40b22756e6365727461696e2200c400');
INSERT INTO old_jobs.log VALUES (46, NULL, 1769904000000000000, 408471839, '\xcb132a0c375e2b75ddf1a2b188b1e092', 'durability/labels', NULL, NULL, NULL, '\x980ba56f72646572a970757263686173657301a9756e6365727461696ecf188ff64f868b0000009192a8637573746f6d6572a9756e6365727461696e');
INSERT INTO old_jobs.log VALUES (47, NULL, 1769904000000000000, 2498037505, '\xeb78ee16b3d4a9c5b512e7d597e55830', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a9636f6d706c6574656423cf188ff64f868b0000cf188ff64f868b000000a770656e64696e67c4107093fda846e50b267da144f7b3683ee10000000000c0c0c0c0c090c0c0c0c000c2cf188ff64f868b0000230000c3c2c2c20090c09000900000c29192a8637573746f6d6572a9636f6d706c65746564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (48, NULL, 1769904000000000000, 1326483849, '\x788524c2b2520519e0fc512b1be521f1', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a665726173656425cf188ff64f868b0000cf188ff64f868b000000a770656e64696e67c410973f68194ff020b8f0fcbed1e27e63900000000000c0c0c400c0c090c0c0c0c000c2cf188ff64f868b0000250000c3c2c2c20090c09000900000c290c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (49, NULL, 1769904000000000000, 2125681744, '\x3b7016278709de910c846e85254723fb', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a8617070726f76656427cf188ff64f868b0000cf188ff64f868b000000a770656e64696e67c41070ab47ec8fbd75027e36d5fae28639b50000000000c0c0c0c0c090c0c0c0c000c2cf188ff64f868b0000270000c3c2c2c20090c09000900000c29192a8637573746f6d6572a8617070726f766564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (50, NULL, 1769904000000000000, 3711104015, '\x2352be191b9624f85b9a09fd32e409b7', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a6706172656e7429cf188ff64f868b0000cf188ff64f868b000000a770656e64696e67c410e31e1f443ba5da4f95255ccebb05e60d0000000000c0c0c0c0c090c0c0c0c000c2cf188ff64f868b0000290000c3c2c2c20090c09000900000c29192a8637573746f6d6572a6706172656e74c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (51, NULL, 1769904000000000000, 550343171, '\x0fac87ad84f575554ce1208889e004dc', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a963616e63656c6c65642bcf188ff64f868b0000cf188ff64f868b000000a770656e64696e67c41006234c1cf33df85364aedb5de2e65dc20000000000c0c0c0c0c090c0c0c0c000c2cf188ff64f868b00002b0000c3c2c2c20090c09000900000c29192a8637573746f6d6572a963616e63656c6c6564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (52, NULL, 1769904000000000000, 1121439327, '\xd56a5628bf1a6054447d43a861b723c7', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a9756e6365727461696e2dcf188ff64f868b0000cf188ff64f868b000000a770656e64696e67c41006f0ce347185bdee8b5081b9f3d31f260000000000c0c0c0c0c090c0c0c0c000c2cf188ff64f868b00002d0000c3c2c2c20090c09000900000c29192a8637573746f6d6572a9756e6365727461696ec400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (53, NULL, 1769904000000000000, 2740204875, '\xd2271c0d4448f4acbc70c50c078f3617', 'tombstones', NULL, NULL, NULL, '\x9315cf188ff64f868b0000919901cf18867251edfa0000a970757263686173657301a765787069726564a00117c4101dabed06d716e646e62a51ab3836212a');
INSERT INTO old_jobs.log VALUES (54, NULL, 1769904000000000000, 1466699173, '\x9e0738399c627f77c0ce2cb820c221f6', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a9636f6d706c6574656423cf188ff64f868b0000cf188ff64f868b00002fa772756e6e696e67c4107093fda846e50b267da144f7b3683ee1000000cf0f64c4a729438500c0c0c0c0c0c090c0c0c0ae6f6c642d686f73743a313834373900c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a9636f6d706c65746564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (55, NULL, 1769904000000000000, 1707550177, '\x6a5a1c6de07dcb9ec16fd69538975cfe', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22636f6d706c65746564222c2271756f7465225d', '\x9503c41e02206f72646572001080010120636f6d706c65746564002071756f746500cf188ff64f868b0000c40139c4105d0ea373d1acad5fefbf8b5a72b00d42');
INSERT INTO old_jobs.log VALUES (56, NULL, 1769904000000000000, 3614511364, '\x4eced846aa48ada9a5c9689b6e80ec3e', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000023056f72646572a473746570c41e02206f72646572001080010120636f6d706c65746564002071756f746500a571756f7465c2c0cf188ff64f868b000000000000c0c0c0c200c200ce00015863c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (57, NULL, 1769904000000000000, 2789805612, '\x53101100f4659b35824ecbdfb43815d5', 'durability/effect', 'intent', NULL, '\x5b2273656e64222c22636f6d706c65746564225d', '\xdc00130201c412022073656e640020636f6d706c6574656400cf188ff64f868b000000cf188ff64f868b00000101cf0f64c4a729438500c4103d881c60baf45ae6e86f6679dd29a2ad00cf0000000df847580000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (58, NULL, 1769904000000000000, 1985397397, '\x16b3b5c572eaa0ddf0aed40f3ff19021', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000023056f72646572a6656666656374c412022073656e640020636f6d706c6574656400a473656e64c3c4177b226d657373616765223a22636f6d706c65746564227dcf188ff64f868b000000000100c0c0c0c200c200ce007593b9c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (59, NULL, 1769904000000000000, 4202251191, '\x8d2273019a8cb6d20ad5e0bc5fca820a', 'durability/effect', 'accepted', NULL, '\x5b2273656e64222c22636f6d706c65746564225d', '\xdc00130202c412022073656e640020636f6d706c6574656400cf188ff64f868b000039cf188ff64f868b00000101cf0f64c4a729438500c4103d881c60baf45ae6e86f6679dd29a2ad00000001c4102273656e7420636f6d706c6574656422c0c000c2');
INSERT INTO old_jobs.log VALUES (60, NULL, 1769904000000000000, 2049688491, '\xb73b38d7f6714990ba8f34ac90e88671', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a9636f6d706c6574656423cf188ff64f868b0000cf188ff64f868b000036a9636f6d706c65746564c4107093fda846e50b267da144f7b3683ee100000000c0c0c0c4145b392c2273656e7420636f6d706c65746564225dc0c090c0c0c0c000c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a9636f6d706c65746564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (61, NULL, 1769904000000000000, 2696797144, '\xa33b740ed69c3c11ae1a21bb308c69ac', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a665726173656425cf188ff64f868b0000cf188ff64f868b000030a772756e6e696e67c410973f68194ff020b8f0fcbed1e27e6390000000cf0f64c4a729438500c0c0c0c400c0c090c0c0c0ae6f6c642d686f73743a313834373900c200000000c2c2c2c20090c09000900000c290c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (62, NULL, 1769904000000000000, 321045358, '\x821009a4bb1a412442271d30e3bdfefc', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22657261736564222c2271756f7465225d', '\x9503c41b02206f72646572001080010120657261736564002071756f746500cf188ff64f868b0000c400c4102db5e50551e9664f8e9b3e5e526feff5');
INSERT INTO old_jobs.log VALUES (63, NULL, 1769904000000000000, 1848428269, '\x30d97c97c5873ea69c259ea14ec58eca', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000025056f72646572a473746570c41b02206f72646572001080010120657261736564002071756f746500a571756f7465c2c0cf188ff64f868b000000000000c0c0c0c200c200ce000123f4c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (64, NULL, 1769904000000000000, 2739452915, '\x05297311b1854b5f895822dbc283b950', 'durability/effect', 'intent', NULL, '\x5b2273656e64222c22657261736564225d', '\xdc00130201c40f022073656e64002065726173656400cf188ff64f868b000000cf188ff64f868b00000101cf0f64c4a729438500c41028f93b23a9bd7ce0cb5e32a760cb28a900cf0000000df847580000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (65, NULL, 1769904000000000000, 585755572, '\xd983508906169846b073e6ffd0841e6f', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000025056f72646572a6656666656374c40f022073656e64002065726173656400a473656e64c3c400cf188ff64f868b000000000100c0c0c0c200c200ce007c5eb4c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (66, NULL, 1769904000000000000, 1658787205, '\x26c7a216c66e603e89d67ffe7095155c', 'durability/effect', 'accepted', NULL, '\x5b2273656e64222c22657261736564225d', '\xdc00130202c40f022073656e64002065726173656400cf188ff64f868b000040cf188ff64f868b00000101cf0f64c4a729438500c41028f93b23a9bd7ce0cb5e32a760cb28a900000001c400c0c000c2');
INSERT INTO old_jobs.log VALUES (67, NULL, 1769904000000000000, 3787857109, '\xe14a5bdb8401ec09d001c3e783bb1fe5', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a665726173656425cf188ff64f868b0000cf188ff64f868b00003da9636f6d706c65746564c410973f68194ff020b8f0fcbed1e27e639000000000c0c0c0c400c0c090c0c0c0c000c200000000c2c2c2c20090c09000900000c290c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (68, NULL, 1769904000000000000, 1456721957, '\x4df441e1bb8eb0e64b4f861306d960b0', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a8617070726f76656427cf188ff64f868b0000cf188ff64f868b000031a772756e6e696e67c41070ab47ec8fbd75027e36d5fae28639b5000000cf0f64c4a729438500c0c0c0c0c0c090c0c0c0ae6f6c642d686f73743a313834373900c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a8617070726f766564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (69, NULL, 1769904000000000000, 804475949, '\xc30743c6c54713feadcd0cc6c1c21a25', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22617070726f766564222c2271756f7465225d', '\x9503c41d02206f72646572001080010120617070726f766564002071756f746500cf188ff64f868b0000c40138c410bb481c2b0d66e7282b3b7043ea41f886');
INSERT INTO old_jobs.log VALUES (70, NULL, 1769904000000000000, 1711868591, '\xd2b815891a093e3a7b3a042de3f74525', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000027056f72646572a473746570c41d02206f72646572001080010120617070726f766564002071756f746500a571756f7465c2c0cf188ff64f868b000000000000c0c0c0c200c200ce00029076c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (71, NULL, 1769904000000000000, 501203336, '\x73df4e307b02706379411a34b1973c27', 'durability/effect', 'intent', NULL, '\x5b2273656e64222c22617070726f766564225d', '\xdc00130201c411022073656e640020617070726f76656400cf188ff64f868b000000cf188ff64f868b00000101cf0f64c4a729438500c41001ae329ee7a1a35d82f4eed8e017239600cf0000000df847580000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (72, NULL, 1769904000000000000, 4206268151, '\x8af81cb6cbf9773ae379609986921adf', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000027056f72646572a6656666656374c411022073656e640020617070726f76656400a473656e64c3c4167b226d657373616765223a22617070726f766564227dcf188ff64f868b000000000100c0c0c0c200c200ce001c6854c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (73, NULL, 1769904000000000000, 4081838234, '\xca92a1ddc40e73d8bf36eb2b36fd4b02', 'durability/effect', 'accepted', NULL, '\x5b2273656e64222c22617070726f766564225d', '\xdc00130202c411022073656e640020617070726f76656400cf188ff64f868b000047cf188ff64f868b00000101cf0f64c4a729438500c41001ae329ee7a1a35d82f4eed8e017239600000001c40f2273656e7420617070726f76656422c0c000c2');
INSERT INTO old_jobs.log VALUES (74, NULL, 1769904000000000000, 3160503499, '\xa628e36aac34e062133a9e7d6c8e120e', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000027056f72646572a477616974c40901617070726f76616ca8617070726f76616cc2c0cf188ff64f868b000000000000c0c0c0c200c200ce007387fbc300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (75, NULL, 1769904000000000000, 3805034528, '\xd3a36a25c24d51ed6a511495cb7d9d0f', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a8617070726f76656427cf188ff64f868b0000cf188ff64f868b000044a777616974696e67c41070ab47ec8fbd75027e36d5fae28639b500000000c0a56576656e74c0c0c0a8617070726f76616c90c0c0c0c000c200000000c2c2c2c20091c40945617070726f76616cc09000900000c29192a8637573746f6d6572a8617070726f766564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (76, NULL, 1769904000000000000, 462234295, '\x10035e933fda39eee20d0b38b3ebeddf', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a6706172656e7429cf188ff64f868b0000cf188ff64f868b000032a772756e6e696e67c410e31e1f443ba5da4f95255ccebb05e60d000000cf0f64c4a729438500c0c0c0c0c0c090c0c0c0ae6f6c642d686f73743a313834373900c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a6706172656e74c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (77, NULL, 1769904000000000000, 385058264, '\xad44399d39c692fe652b18e42b424095', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22706172656e74222c2271756f7465225d', '\x9503c41b02206f72646572001080010120706172656e74002071756f746500cf188ff64f868b0000c40136c4100917076841d90ee2be86e1c1146f4907');
INSERT INTO old_jobs.log VALUES (78, NULL, 1769904000000000000, 2285247395, '\x79426da46c44c7a716a5a0cf8152b43b', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000029056f72646572a473746570c41b02206f72646572001080010120706172656e74002071756f746500a571756f7465c2c0cf188ff64f868b000000000000c0c0c0c200c200ce0001290ec300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (79, NULL, 1769904000000000000, 51298506, '\x1ae9cbb3fa80a2462c0d7bf7df22f11e', 'durability/effect', 'intent', NULL, '\x5b2273656e64222c22706172656e74225d', '\xdc00130201c40f022073656e640020706172656e7400cf188ff64f868b000000cf188ff64f868b00000101cf0f64c4a729438500c410b0bd0b1da45cf4eb4b0c482bb63cfd2200cf0000000df847580000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (80, NULL, 1769904000000000000, 515853461, '\x4bc22c272aa9fa23de8f013ebbed968f', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000029056f72646572a6656666656374c40f022073656e640020706172656e7400a473656e64c3c4147b226d657373616765223a22706172656e74227dcf188ff64f868b000000000100c0c0c0c200c200ce003f8d03c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (81, NULL, 1769904000000000000, 1484303023, '\x91c4ced77f73922aa53feeaf24477a5f', 'durability/effect', 'accepted', NULL, '\x5b2273656e64222c22706172656e74225d', '\xdc00130202c40f022073656e640020706172656e7400cf188ff64f868b00004fcf188ff64f868b00000101cf0f64c4a729438500c410b0bd0b1da45cf4eb4b0c482bb63cfd2200000001c40d2273656e7420706172656e7422c0c000c2');
INSERT INTO old_jobs.log VALUES (82, 8, 1769904000000000000, 2604088627, '\xd9baaf14d7db03a0afca4b5086e272af', 'operation', NULL, '\x707572636861736573', NULL, '\x9a01a970757263686173657301a56368696c64a0cf188ff64f868b0000c4100afbc7c3c11c0f7d165fc3801ee0a4f4c407226368696c642200c400');
INSERT INTO old_jobs.log VALUES (83, NULL, 1769904000000000000, 2620185226, '\xb9198eeb9ff2628801711a8cc05321cf', 'durability/submission', NULL, NULL, NULL, '\x9a0aa970757263686173657301a56368696c64cf188ff64f868b00000000c40e0000000000000029056f72646572a6706172656e7429');
INSERT INTO old_jobs.log VALUES (84, NULL, 1769904000000000000, 3748752408, '\x8ffa38bded42139d39b04779a46be33b', 'durability/labels', NULL, NULL, NULL, '\x980ba56f72646572a970757263686173657301a56368696c64cf188ff64f868b0000009192a8637573746f6d6572a56368696c64');
INSERT INTO old_jobs.log VALUES (85, NULL, 1769904000000000000, 3985140606, '\xf52f3b59aca9051735d979e35c8a8e69', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000029056f72646572a67375626d6974c413022070757263686173657300206368696c6400a9707572636861736573c2c0cf188ff64f868b000000000000c0c0c0c200c200ce0085def4c300c200c200c090910100c4100afbc7c3c11c0f7d165fc3801ee0a4f4');
INSERT INTO old_jobs.log VALUES (86, NULL, 1769904000000000000, 2563448452, '\x2734ae58d190f0c4f5695127571c6e34', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000029056f72646572a477616974c4170220726573756c7400206f7264657200206368696c6400ab6f726465722f6368696c64c2c0cf188ff64f868b000000000000c0c0c0c200c200ce00a996ecc300c200c200c091c40f4a0000000000000052056f72646572c000c400');
INSERT INTO old_jobs.log VALUES (87, NULL, 1769904000000000000, 1321071076, '\xada9e8554b613a79c66cc185240a1edf', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a56368696c6452cf188ff64f868b0000cf188ff64f868b000000a770656e64696e67c4100afbc7c3c11c0f7d165fc3801ee0a4f40000000000c0c0c0c0c090c0c0c0c000c2cf188ff64f868b0000520000c3c2c2c20090c09000900000c29192a8637573746f6d6572a56368696c64c40e0000000000000029056f72646572a6706172656e7429c2c0c200');
INSERT INTO old_jobs.log VALUES (88, NULL, 1769904000000000000, 2572734512, '\x96261e7332e595277c5f6a4ad27876da', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a6706172656e7429cf188ff64f868b0000cf188ff64f868b00004ca777616974696e67c410e31e1f443ba5da4f95255ccebb05e60d00000000c0a36a6f62c0c0c0ab6f726465722f6368696c6490c0c0c0c000c200000000c2c2c2c20091c40f4a0000000000000052056f72646572c09000900000c29192a8637573746f6d6572a6706172656e74c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (89, NULL, 1769904000000000000, 3391273453, '\x77aedf657837e75d8e5e35f57b5e8529', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a963616e63656c6c65642bcf188ff64f868b0000cf188ff64f868b000033a772756e6e696e67c41006234c1cf33df85364aedb5de2e65dc2000000cf0f64c4a729438500c0c0c0c0c0c090c0c0c0ae6f6c642d686f73743a313834373900c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a963616e63656c6c6564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (90, NULL, 1769904000000000000, 555085641, '\x2dbdec737c3cc7b3fe8f8d66bae8405a', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c2263616e63656c6c6564222c2271756f7465225d', '\x9503c41e02206f7264657200108001012063616e63656c6c6564002071756f746500cf188ff64f868b0000c40139c41020c1f3547ad2fdb56ea1f51ec3efa8c2');
INSERT INTO old_jobs.log VALUES (91, NULL, 1769904000000000000, 2903557073, '\x9c4377d888deb4af5e5528683cc302d9', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e000000000000002b056f72646572a473746570c41e02206f7264657200108001012063616e63656c6c6564002071756f746500a571756f7465c2c0cf188ff64f868b000000000000c0c0c0c200c200ce000124dbc300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (92, NULL, 1769904000000000000, 3998602865, '\xfa66809c08ea7a63bd471e9bbd89b178', 'durability/effect', 'intent', NULL, '\x5b2273656e64222c2263616e63656c6c6564225d', '\xdc00130201c412022073656e64002063616e63656c6c656400cf188ff64f868b000000cf188ff64f868b00000101cf0f64c4a729438500c410adfc738992eea3d7803cadd02cb5fb0500cf0000000df847580000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (93, NULL, 1769904000000000000, 644460495, '\xea22a20225bf39296bd5943cc7205f05', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e000000000000002b056f72646572a6656666656374c412022073656e64002063616e63656c6c656400a473656e64c3c4177b226d657373616765223a2263616e63656c6c6564227dcf188ff64f868b000000000100c0c0c0c200c200ce00196db3c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (94, NULL, 1769904000000000000, 3600556563, '\xc44bf59f051b2e6ace73049ce984786f', 'durability/effect', 'accepted', NULL, '\x5b2273656e64222c2263616e63656c6c6564225d', '\xdc00130202c412022073656e64002063616e63656c6c656400cf188ff64f868b00005ccf188ff64f868b00000101cf0f64c4a729438500c410adfc738992eea3d7803cadd02cb5fb0500000001c4102273656e742063616e63656c6c656422c0c000c2');
INSERT INTO old_jobs.log VALUES (95, NULL, 1769904000000000000, 377533331, '\x8b344740cbc69a8c86c23a379241b38e', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e000000000000002b056f72646572a477616974c40901617070726f76616ca8617070726f76616cc2c0cf188ff64f868b000000000000c0c0c0c200c200ce0039a71ac300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (96, NULL, 1769904000000000000, 1436776777, '\x863fb535ef5ecc843d20c687df517a32', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a963616e63656c6c65642bcf188ff64f868b0000cf188ff64f868b000059a777616974696e67c41006234c1cf33df85364aedb5de2e65dc200000000c0a56576656e74c0c0c0a8617070726f76616c90c0c0c0c000c200000000c2c2c2c20091c40945617070726f76616cc09000900000c29192a8637573746f6d6572a963616e63656c6c6564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (97, NULL, 1769904000000000000, 3009378726, '\x8965f1e486ae04311808286a41b88535', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a9756e6365727461696e2dcf188ff64f868b0000cf188ff64f868b000034a772756e6e696e67c41006f0ce347185bdee8b5081b9f3d31f26000000cf0f64c4a729438500c0c0c0c0c0c090c0c0c0ae6f6c642d686f73743a313834373900c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a9756e6365727461696ec400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (98, NULL, 1769904000000000000, 848577696, '\x564f21d1c3f8b7effc8f67f9083059dc', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22756e6365727461696e222c2271756f7465225d', '\x9503c41e02206f72646572001080010120756e6365727461696e002071756f746500cf188ff64f868b0000c40139c410c285cd3a52cdc7047296728454440b4c');
INSERT INTO old_jobs.log VALUES (99, NULL, 1769904000000000000, 2712733538, '\x12234d53bd3369790959fa1a40a94753', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e000000000000002d056f72646572a473746570c41e02206f72646572001080010120756e6365727461696e002071756f746500a571756f7465c2c0cf188ff64f868b000000000000c0c0c0c200c200ce00012221c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (100, NULL, 1769904000000000000, 3482905961, '\x1df1579b48cb5d13480a300ea773d630', 'durability/effect', 'intent', NULL, '\x5b2273656e64222c22756e6365727461696e225d', '\xdc00130201c412022073656e640020756e6365727461696e00cf188ff64f868b000000cf188ff64f868b00000101cf0f64c4a729438500c4106cd9a6a808d43639ee5672060c59d03000cf0000000df847580000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (101, NULL, 1769904000000000000, 1835606547, '\x0e61d2c9e52133311e394d1ff11b866f', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e000000000000002d056f72646572a6656666656374c412022073656e640020756e6365727461696e00a473656e64c3c4177b226d657373616765223a22756e6365727461696e227dcf188ff64f868b000000000100c0c0c0c200c200ce00738f60c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (102, NULL, 1769904000000000000, 3812160064, '\x9a0affdf6d59fa5497f54e8a3530c076', 'durability/effect', 'released', NULL, '\x5b2273656e64222c22756e6365727461696e225d', '\xdc00130205c412022073656e640020756e6365727461696e00cf188ff64f868b000064cf188ff64f868b00000101cf0f64c4a729438500c4106cd9a6a808d43639ee5672060c59d03000cf0000000df847580000c0c0aa72756e2d6661696c6564b754696d656f75744572726f723a206e6f20616e73776572cf188ff64f868b0000c2');
INSERT INTO old_jobs.log VALUES (103, NULL, 1769904000000000000, 926132653, '\x1898dc003278ddfc78c4a178ba3077dc', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e000000000000002d056f72646572a6656666656374c412022073656e640020756e6365727461696e00a473656e64c3c4177b226d657373616765223a22756e6365727461696e227dcf188ff64f868b000065000100c0c0b754696d656f75744572726f723a206e6f20616e73776572c200c265ce00738f60c300c200c200d96f54726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c65202274657374732f737570706f72742f6f6c645f6a6f62732e7079222c206c696e652034332c20696e2073656e640a54696d656f75744572726f723a206e6f20616e7377657290c000c400');
INSERT INTO old_jobs.log VALUES (104, NULL, 1769904000000000000, 1451104774, '\x9185b84e32bd6d9e123f0201a257d48b', 'durability/effect', 'uncertain', NULL, '\x5b2273656e64222c22756e6365727461696e225d', '\xdc00130203c412022073656e640020756e6365727461696e00cf188ff64f868b000066cf188ff64f868b00000101cf0f64c4a729438500c4106cd9a6a808d43639ee5672060c59d03000cf0000000df84758000002c0c0b754696d656f75744572726f723a206e6f20616e7377657200c2');
INSERT INTO old_jobs.log VALUES (105, NULL, 1769904000000000000, 517567960, '\xa5decc079d9f7074017e872d547c5178', 'durability/park', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a9756e6365727461696e2dcf188ff64f868b0000cf188ff64f868b000061a67061726b6564c41006f0ce347185bdee8b5081b9f3d31f2600000000c0a9756e6365727461696ed9f0456666656374556e6365727461696e4572726f723a2065666665637420282773656e64272c2027756e6365727461696e272920697320756e6365727461696e2061667465722054696d656f75744572726f723a206e6f20616e737765723a2074686520656666656374206d6179206f72206d6179206e6f7420686176652068617070656e656420616e642077696c6c206e6f742062652072657065617465643b20636865636b207468652070726f76696465722773207265636f7264732c207468656e2063616c6c207265736f6c766528292077697468204163636570746564206f72204e6f74506572666f726d6564c0c412022073656e640020756e6365727461696e00c090c0c0c0c000c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a9756e6365727461696ec400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (106, NULL, 1769904000000000000, 1587612725, '\xe9e383328c705e790bcc8dec2b60aecf', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a56368696c6452cf188ff64f868b0000cf188ff64f868b000057a772756e6e696e67c4100afbc7c3c11c0f7d165fc3801ee0a4f4000000cf0f64c4a729438500c0c0c0c0c0c090c0c0c0ae6f6c642d686f73743a313834373900c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a56368696c64c40e0000000000000029056f72646572a6706172656e7429c2c0c200');
INSERT INTO old_jobs.log VALUES (107, NULL, 1769904000000000000, 2942261057, '\xb3c42727b77c1d19528f5d285463ff29', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c226368696c64222c2271756f7465225d', '\x9503c41a02206f726465720010800101206368696c64002071756f746500cf188ff64f868b0000c40135c4107d88deeceb5c7ca36cb0705078bff55a');
INSERT INTO old_jobs.log VALUES (108, NULL, 1769904000000000000, 2784240984, '\x3a5d1be4e2ea3cfa8dea17e5131c41ee', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000052056f72646572a473746570c41a02206f726465720010800101206368696c64002071756f746500a571756f7465c2c0cf188ff64f868b000000000000c0c0c0c200c200cdf9d1c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (109, NULL, 1769904000000000000, 4287809473, '\x707a2fbf9c58261182c2df331655e715', 'durability/effect', 'intent', NULL, '\x5b2273656e64222c226368696c64225d', '\xdc00130201c40e022073656e6400206368696c6400cf188ff64f868b000000cf188ff64f868b00000101cf0f64c4a729438500c410873cc3c08511bab350e7a4c7415d75f000cf0000000df847580000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (110, NULL, 1769904000000000000, 3649001558, '\x24834406420d505f61f80495a79e423e', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000052056f72646572a6656666656374c40e022073656e6400206368696c6400a473656e64c3c4137b226d657373616765223a226368696c64227dcf188ff64f868b000000000100c0c0c0c200c200ce00296ed3c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (111, NULL, 1769904000000000000, 2843963460, '\x1329ffb9cdc747dffc2cbbc397c689c2', 'durability/effect', 'accepted', NULL, '\x5b2273656e64222c226368696c64225d', '\xdc00130202c40e022073656e6400206368696c6400cf188ff64f868b00006dcf188ff64f868b00000101cf0f64c4a729438500c410873cc3c08511bab350e7a4c7415d75f000000001c40c2273656e74206368696c6422c0c000c2');
INSERT INTO old_jobs.log VALUES (112, NULL, 1769904000000000000, 868883351, '\x8acdd5b6cd00279662bb76f1159ff1d1', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a56368696c6452cf188ff64f868b0000cf188ff64f868b00006aa9636f6d706c65746564c4100afbc7c3c11c0f7d165fc3801ee0a4f400000000c0c0c0c4105b352c2273656e74206368696c64225dc0c090c0c0c0c000c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a56368696c64c40e0000000000000029056f72646572a6706172656e7429c2c0c200');
INSERT INTO old_jobs.log VALUES (113, NULL, 1769904000000000000, 3939531699, '\x47e11d95d0565ec3139672f81adc7a8f', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a6706172656e7429cf188ff64f868b0000cf188ff64f868b000058a770656e64696e67c410e31e1f443ba5da4f95255ccebb05e60d0000000000c0c0c0c0c090c0c0c0c000c2cf188ff64f868b0000580000c2c2c2c20090c09000900000c29192a8637573746f6d6572a6706172656e74c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (114, NULL, 1769904000000000000, 3203008346, '\xa36216f56f79f96ea527fc61f4221c1d', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a6706172656e7429cf188ff64f868b0000cf188ff64f868b000071a772756e6e696e67c410e31e1f443ba5da4f95255ccebb05e60d000000cf0f64c4a729438500c0c0c0c0c0c090c0c0c0ae6f6c642d686f73743a313834373900c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a6706172656e74c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (115, NULL, 1769904000000000000, 1511298778, '\x5e10c314765a9db07c91456250d04585', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a6706172656e7429cf188ff64f868b0000cf188ff64f868b000072a9636f6d706c65746564c410e31e1f443ba5da4f95255ccebb05e60d00000000c0c0c0c4225b362c2273656e7420706172656e74222c5b352c2273656e74206368696c64225d5dc0c090c0c0c0c000c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a6706172656e74c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (116, NULL, 1769904000000000000, 2727709645, '\x8366918e5ca331e614b9697553246042', 'durability/effect', 'intent', NULL, '\x5b2273656e64222c22646972656374225d', '\xdc00130201c40f022073656e64002064697265637400cf188ff64f868b000000cf188ff64f868b00000101cf0f64c4a729438500c4105118b9a763ed69f835bae69054d5d7e000cf0000000df847580000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (117, NULL, 1769904000000000000, 3240928519, '\x184b4d6ebdcf63bf552e8da0b4ba2090', 'durability/call', NULL, NULL, NULL, '\xdc001f08c400a6656666656374c40f022073656e64002064697265637400a473656e64c3c4147b226d657373616765223a22646972656374227dcf188ff64f868b00000000000000c0c0c200c20000c000c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (118, NULL, 1769904000000000000, 277704518, '\xba2b4f19951cda7fdd7e7f177d59f7a7', 'durability/effect', 'accepted', NULL, '\x5b2273656e64222c22646972656374225d', '\xdc00130202c40f022073656e64002064697265637400cf188ff64f868b000074cf188ff64f868b00000101cf0f64c4a729438500c4105118b9a763ed69f835bae69054d5d7e000000001c40d2273656e742064697265637422c0c000c2');
INSERT INTO old_jobs.log VALUES (119, NULL, 1769904000000000000, 2945836120, '\xb303b9cc61742891fc1069e9f9d0b85e', 'durability/call', NULL, NULL, NULL, '\xdc001f08c400a6656666656374c40f022073656e64002064697265637400a473656e64c3c0cf188ff64f868b000075000000c0c0c0c200c27500c000c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (120, NULL, 1769904000000000000, 1594723183, '\x9867672751bacd50db1ba73173525f44', 'durability/event', NULL, NULL, NULL, '\x9a09c40e0000000000000027056f72646572a8617070726f76616ccf188ff64f868b0000c4052279657322c0c0c000c0');
INSERT INTO old_jobs.log VALUES (121, NULL, 1769904000000000000, 606874568, '\x829a67649756e828d649d12b3cd344c0', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a8617070726f76656427cf188ff64f868b0000cf188ff64f868b00004ba770656e64696e67c41070ab47ec8fbd75027e36d5fae28639b50000000000c0c0c0c0c090c0c0c0c000c2cf188ff64f868b00004b0000c2c2c2c20090c09000900000c29192a8637573746f6d6572a8617070726f766564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (122, NULL, 1769904000000000000, 3639957205, '\x87fd2c534123b0dab7be927f6b665197', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a963616e63656c6c65642bcf188ff64f868b0000cf188ff64f868b000060a963616e63656c6c6564c41006234c1cf33df85364aedb5de2e65dc200000000c0a56672617564c0c0c0c090c0c0c0c000c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a963616e63656c6c6564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (123, NULL, 1769904000000000000, 3611003748, '\x3d9b19a9f5524edf32dca6779019b713', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a9756e6365727461696e2dcf188ff64f868b0000cf188ff64f868b000069a963616e63656c6c6564c41006f0ce347185bdee8b5081b9f3d31f2600000000cf188ff65d7ed25800a7756e636c656172c0c0c0c090c0c0c0c000c200000000c2c2c2c30091c41373022073656e640020756e6365727461696e00c09000900000c29192a8637573746f6d6572a9756e6365727461696ec400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (124, NULL, 1769904000000000000, 4167420897, '\x60a6f9f511e3a49bd618b5157a3b09e0', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a8617070726f76656427cf188ff64f868b0000cf188ff64f868b000079a772756e6e696e67c41070ab47ec8fbd75027e36d5fae28639b5000000cf0f64c4a729438500c0c0c0c0c0c090c0c0c0ae6f6c642d686f73743a313834373900c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a8617070726f766564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (125, NULL, 1769904000000000000, 1656711550, '\x26410a7179b1b11640a0f33661c3930d', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000027056f72646572a477616974c40901617070726f76616ca8617070726f76616cc2c0cf188ff64f868b00004a000000c0c0c0c200c24ace007387fbc300c200c200c090917800c400');
INSERT INTO old_jobs.log VALUES (126, NULL, 1769904000000000000, 6032965, '\xe88e3263c703c0b333f9cdc719998a4f', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a8617070726f76656427cf188ff64f868b0000cf188ff64f868b00007ca9636f6d706c65746564c41070ab47ec8fbd75027e36d5fae28639b500000000c0c0c0c4195b382c2273656e7420617070726f766564222c22796573225dc0c090c0c0c0c000c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a8617070726f766564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (127, NULL, 1769904000000000000, 1529780038, '\x6ea10dfdd22fe21564839cb26cc3eba5', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a665726173656425cf188ff64f868b0000cf188ff64f868b000043a9636f6d706c65746564c410973f68194ff020b8f0fcbed1e27e639000000000c0a6657261736564c0c400c0c090a3616e6ea772657175657374c0c000c200000000c2c2c2c20090c09000900000c290c400a000c2c0c200');
INSERT INTO old_jobs.map VALUES (34, '\x017377657074', '\x0000000000000022');
INSERT INTO old_jobs.map VALUES (87, '\x0268616e646c65723a6f72646572', '\x9352a9707572636861736573cf188ff64f868b0000');
INSERT INTO old_jobs.map VALUES (19, '\x02726561646572', '\x9306a66f7264657273cf17979cfe362a0000');
INSERT INTO old_jobs.map VALUES (3, '\x03636f6d706163746564', '\x9701020201c40132c41020e40a63a9504caf85a7bdb2b8ea58ec01');
INSERT INTO old_jobs.map VALUES (6, '\x036f7264657273', '\x9701000001c400c41020e40a63a9504caf85a7bdb2b8ea58ec01');
INSERT INTO old_jobs.map VALUES (22, '\x0372657365742dc3a9', '\x9702000001c400c41020e40a63a9504caf85a7bdb2b8ea58ec01');
INSERT INTO old_jobs.map VALUES (22, '\x066f72646572', '\x92a970757263686173657300');
INSERT INTO old_jobs.map VALUES (22, '\x0873656e64', '\x92c290');
INSERT INTO old_jobs.map VALUES (19, '\x200173746570', NULL);
INSERT INTO old_jobs.map VALUES (69, '\x2002206f72646572001080010120617070726f766564002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (90, '\x2002206f7264657200108001012063616e63656c6c6564002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (107, '\x2002206f726465720010800101206368696c64002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (55, '\x2002206f72646572001080010120636f6d706c65746564002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (62, '\x2002206f72646572001080010120657261736564002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (77, '\x2002206f72646572001080010120706172656e74002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (98, '\x2002206f72646572001080010120756e6365727461696e002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (13, '\x210301756e6365727461696e', NULL);
INSERT INTO old_jobs.map VALUES (104, '\x2103022073656e640020756e6365727461696e00', NULL);
INSERT INTO old_jobs.map VALUES (15, '\x2104016c6f6e672d6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b3029f489aae3bab622fb5aa463f80ee8', NULL);
INSERT INTO old_jobs.map VALUES (18, '\x210601636c6561726564', NULL);
INSERT INTO old_jobs.map VALUES (123, '\x2273616fecfe1cd8b7c1ba6e079ffcc4c361000000000000002d056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (120, '\x250000000000000027056f726465729deb65b8788f41ff94a217842017db2fe3b0c44298fc1c149afbf4c8996fb924', NULL);
INSERT INTO old_jobs.map VALUES (123, '\x26056f7264657206f0ce347185bdee8b5081b9f3d31f26000000000000002d', NULL);
INSERT INTO old_jobs.map VALUES (123, '\x27188ff65d7ed2580029000000000000002d056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (122, '\x280963616e63656c6c6564056f72646572000000000000002b', NULL);
INSERT INTO old_jobs.map VALUES (123, '\x280963616e63656c6c6564056f72646572000000000000002d', NULL);
INSERT INTO old_jobs.map VALUES (60, '\x2809636f6d706c65746564056f726465720000000000000023', NULL);
INSERT INTO old_jobs.map VALUES (127, '\x2809636f6d706c65746564056f726465720000000000000025', NULL);
INSERT INTO old_jobs.map VALUES (126, '\x2809636f6d706c65746564056f726465720000000000000027', NULL);
INSERT INTO old_jobs.map VALUES (115, '\x2809636f6d706c65746564056f726465720000000000000029', NULL);
INSERT INTO old_jobs.map VALUES (112, '\x2809636f6d706c65746564056f726465720000000000000052', NULL);
INSERT INTO old_jobs.map VALUES (60, '\x290000000000000023056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (127, '\x290000000000000025056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (126, '\x290000000000000027056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (115, '\x290000000000000029056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (122, '\x29000000000000002b056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (123, '\x29000000000000002d056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (112, '\x290000000000000052056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (60, '\x2be77009b07974ffff0000000000000023056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (127, '\x2be77009b07974ffff0000000000000025056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (126, '\x2be77009b07974ffff0000000000000027056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (115, '\x2be77009b07974ffff0000000000000029056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (122, '\x2be77009b07974ffff000000000000002b056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (123, '\x2be77009b07974ffff000000000000002d056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (112, '\x2be77009b07974ffff0000000000000052056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (56, '\x2c0000000000000023056f726465720933140a2b363bfb286cb7b862b54026', NULL);
INSERT INTO old_jobs.map VALUES (58, '\x2c0000000000000023056f726465725574c0771c8a60b6246c96c88754d672', NULL);
INSERT INTO old_jobs.map VALUES (63, '\x2c0000000000000025056f72646572121bf29ae4b48f467b3f5f86c865e072', NULL);
INSERT INTO old_jobs.map VALUES (65, '\x2c0000000000000025056f72646572236dfcb5597ff4a697bc59923b17d3d7', NULL);
INSERT INTO old_jobs.map VALUES (70, '\x2c0000000000000027056f726465728adeafaa2fb670ad2215a039a824fb27', NULL);
INSERT INTO old_jobs.map VALUES (125, '\x2c0000000000000027056f72646572a0422506a348edaa4c620ca8f4104384', NULL);
INSERT INTO old_jobs.map VALUES (72, '\x2c0000000000000027056f72646572d641c4edc65bd1b93c1023e22b920d14', NULL);
INSERT INTO old_jobs.map VALUES (78, '\x2c0000000000000029056f72646572147797f8a40a1a6ca2fc01bf09c195d1', NULL);
INSERT INTO old_jobs.map VALUES (85, '\x2c0000000000000029056f726465722e278a47a96d6504a14ca31c078a7c6a', NULL);
INSERT INTO old_jobs.map VALUES (86, '\x2c0000000000000029056f7264657296a6367d1cdbc1db9a3caa286ba4ef8e', NULL);
INSERT INTO old_jobs.map VALUES (80, '\x2c0000000000000029056f72646572ca0ff8ec27ba6e964bd2152cdffe0289', NULL);
INSERT INTO old_jobs.map VALUES (91, '\x2c000000000000002b056f7264657227aa052d8d5ec6b3d3c2c2e1dfc5c974', NULL);
INSERT INTO old_jobs.map VALUES (95, '\x2c000000000000002b056f72646572a0422506a348edaa4c620ca8f4104384', NULL);
INSERT INTO old_jobs.map VALUES (93, '\x2c000000000000002b056f72646572b9f4d407b9ca67e8fab456c22fb0ab0f', NULL);
INSERT INTO old_jobs.map VALUES (99, '\x2c000000000000002d056f7264657200a9eb7fdcb91565e8fdf874f10f2d67', NULL);
INSERT INTO old_jobs.map VALUES (103, '\x2c000000000000002d056f72646572dbb9b8743c66ff41bdb543c79977d80f', NULL);
INSERT INTO old_jobs.map VALUES (110, '\x2c0000000000000052056f7264657249055a618f6b592ca0de56e9b05bdebb', NULL);
INSERT INTO old_jobs.map VALUES (108, '\x2c0000000000000052056f72646572f9ed076f937c11b3e757f3e514eb1b0d', NULL);
INSERT INTO old_jobs.map VALUES (99, '\x2d00a9eb7fdcb91565e8fdf874f10f2d67000000000000002d056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (56, '\x2d0933140a2b363bfb286cb7b862b540260000000000000023056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (63, '\x2d121bf29ae4b48f467b3f5f86c865e0720000000000000025056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (78, '\x2d147797f8a40a1a6ca2fc01bf09c195d10000000000000029056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (65, '\x2d236dfcb5597ff4a697bc59923b17d3d70000000000000025056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (119, '\x2d25fa2e8d23f24413bef362ff5f9bf3d8', NULL);
INSERT INTO old_jobs.map VALUES (91, '\x2d27aa052d8d5ec6b3d3c2c2e1dfc5c974000000000000002b056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (110, '\x2d49055a618f6b592ca0de56e9b05bdebb0000000000000052056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (58, '\x2d5574c0771c8a60b6246c96c88754d6720000000000000023056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (70, '\x2d8adeafaa2fb670ad2215a039a824fb270000000000000027056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (93, '\x2db9f4d407b9ca67e8fab456c22fb0ab0f000000000000002b056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (80, '\x2dca0ff8ec27ba6e964bd2152cdffe02890000000000000029056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (72, '\x2dd641c4edc65bd1b93c1023e22b920d140000000000000027056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (103, '\x2ddbb9b8743c66ff41bdb543c79977d80f000000000000002d056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (108, '\x2df9ed076f937c11b3e757f3e514eb1b0d0000000000000052056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (15, '\x2e016c6f6e672d6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b3029f489aae3bab622fb5aa463f80ee8', NULL);
INSERT INTO old_jobs.map VALUES (13, '\x2e01756e6365727461696e', NULL);
INSERT INTO old_jobs.map VALUES (104, '\x2e022073656e640020756e6365727461696e00', NULL);
INSERT INTO old_jobs.map VALUES (18, '\x3001636c6561726564', NULL);
INSERT INTO old_jobs.map VALUES (15, '\x30016c6f6e672d6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b6b3029f489aae3bab622fb5aa463f80ee8', NULL);
INSERT INTO old_jobs.map VALUES (13, '\x3001756e6365727461696e', NULL);
INSERT INTO old_jobs.map VALUES (73, '\x30022073656e640020617070726f76656400', NULL);
INSERT INTO old_jobs.map VALUES (94, '\x30022073656e64002063616e63656c6c656400', NULL);
INSERT INTO old_jobs.map VALUES (111, '\x30022073656e6400206368696c6400', NULL);
INSERT INTO old_jobs.map VALUES (59, '\x30022073656e640020636f6d706c6574656400', NULL);
INSERT INTO old_jobs.map VALUES (118, '\x30022073656e64002064697265637400', NULL);
INSERT INTO old_jobs.map VALUES (66, '\x30022073656e64002065726173656400', NULL);
INSERT INTO old_jobs.map VALUES (81, '\x30022073656e640020706172656e7400', NULL);
INSERT INTO old_jobs.map VALUES (104, '\x30022073656e640020756e6365727461696e00', NULL);
INSERT INTO old_jobs.map VALUES (8, '\x300220c3a900ff00107ffefeff108000108009010000000000000000', NULL);
INSERT INTO old_jobs.map VALUES (123, '\x31056f7264657206f0ce347185bdee8b5081b9f3d31f26', NULL);
INSERT INTO old_jobs.map VALUES (83, '\x32d9c71adc1f34efe960f99167f3e19e19', NULL);
INSERT INTO old_jobs.map VALUES (83, '\x330000000000000029056f72646572188ff64f868b00000000000000000000d9c71adc1f34efe960f99167f3e19e19', NULL);
INSERT INTO old_jobs.map VALUES (46, '\x3417348d216aef6f1e6f8d9ba5a38ba8df', NULL);
INSERT INTO old_jobs.map VALUES (38, '\x344874ebe2e2907712676159e9d156e74e', NULL);
INSERT INTO old_jobs.map VALUES (36, '\x3458e07faa4ef9db4de030ded277de5b2b', NULL);
INSERT INTO old_jobs.map VALUES (42, '\x34b4d31400c142603ec6f0e5d79f5689e3', NULL);
INSERT INTO old_jobs.map VALUES (84, '\x34bd715b8fb68766877ff5d02429750189', NULL);
INSERT INTO old_jobs.map VALUES (44, '\x34cecbc743dc44e2847432de18194cba4e', NULL);
INSERT INTO old_jobs.map VALUES (40, '\x34ea4d769469697a150bb77d51f671fdeb', NULL);
INSERT INTO old_jobs.map VALUES (42, '\x353b2266d010a8a82467ef9986ce658153188ff64f868b00000000000000000000b4d31400c142603ec6f0e5d79f5689e3', NULL);
INSERT INTO old_jobs.map VALUES (84, '\x3562179fcf1bd05d1bedea0388c76399be188ff64f868b00000000000000000000bd715b8fb68766877ff5d02429750189', NULL);
INSERT INTO old_jobs.map VALUES (36, '\x356e1ffa9edfa29525cb708a4eea4bacb7188ff64f868b0000000000000000000058e07faa4ef9db4de030ded277de5b2b', NULL);
INSERT INTO old_jobs.map VALUES (44, '\x3577647859ead34cc3e97e9c2f110ef775188ff64f868b00000000000000000000cecbc743dc44e2847432de18194cba4e', NULL);
INSERT INTO old_jobs.map VALUES (40, '\x3594722d269507bb2c8badb7c7db71ef5b188ff64f868b00000000000000000000ea4d769469697a150bb77d51f671fdeb', NULL);
INSERT INTO old_jobs.map VALUES (46, '\x35ff0d175e6938f380f8f986b77a9a2802188ff64f868b0000000000000000000017348d216aef6f1e6f8d9ba5a38ba8df', NULL);
INSERT INTO old_jobs.map VALUES (119, '\x3d63e77009b07974ffff25fa2e8d23f24413bef362ff5f9bf3d8', NULL);
INSERT INTO old_jobs.map VALUES (53, '\x3d74e7798dae1205ffff7995abb6f5cfb5fe9a93eac9aa943b2a', NULL);
INSERT INTO old_jobs.map VALUES (34, '\x3d74e7798dae1205ffffc76da063ed6cc39dfe14ef5f7b5d4ebc', NULL);
INSERT INTO old_jobs.map VALUES (6, '\x40363a6f72646572733a313a6f726465722d37', NULL);
INSERT INTO old_jobs.map VALUES (20, '\x40373a72657365742dc3a93a313a31', NULL);
INSERT INTO old_jobs.map VALUES (22, '\x40373a72657365742dc3a93a323a31', NULL);
INSERT INTO old_jobs.map VALUES (1, '\x40393a636f6d7061637465643a313a31', NULL);
INSERT INTO old_jobs.map VALUES (2, '\x40393a636f6d7061637465643a313a32', NULL);
INSERT INTO old_jobs.map VALUES (39, '\x40393a7075726368617365733a313a617070726f766564', NULL);
INSERT INTO old_jobs.map VALUES (43, '\x40393a7075726368617365733a313a63616e63656c6c6564', NULL);
INSERT INTO old_jobs.map VALUES (82, '\x40393a7075726368617365733a313a6368696c64', NULL);
INSERT INTO old_jobs.map VALUES (35, '\x40393a7075726368617365733a313a636f6d706c65746564', NULL);
INSERT INTO old_jobs.map VALUES (37, '\x40393a7075726368617365733a313a657261736564', NULL);
INSERT INTO old_jobs.map VALUES (53, '\x40393a7075726368617365733a313a65787069726564', NULL);
INSERT INTO old_jobs.map VALUES (41, '\x40393a7075726368617365733a313a706172656e74', NULL);
INSERT INTO old_jobs.map VALUES (45, '\x40393a7075726368617365733a313a756e6365727461696e', NULL);
INSERT INTO old_jobs.map VALUES (3, '\x41636f6d706163746564', NULL);
INSERT INTO old_jobs.map VALUES (21, '\x4172657365742dc3a9', NULL);
INSERT INTO old_jobs.map VALUES (2, '\x50636f6d706163746564', '\x0000000000000002');
INSERT INTO old_jobs.map VALUES (6, '\x506f7264657273', '\x0000000000000001');
INSERT INTO old_jobs.map VALUES (82, '\x50707572636861736573', '\x0000000000000008');
INSERT INTO old_jobs.map VALUES (22, '\x5072657365742dc3a9', '\x0000000000000001');
INSERT INTO old_jobs.map VALUES (34, '\x604566907373f1ab62983a363a30a76e40', NULL);
INSERT INTO old_jobs.map VALUES (5, '\x606d4a1e74e2ec01e92eadb2e3bbb71ef4', NULL);
INSERT INTO old_jobs.map VALUES (10, '\x70016f70656e', NULL);
INSERT INTO old_jobs.map VALUES (0, '\x016d6f7665', '\x93a6616374697665d9206266626362633830386136306463646539373338646266323062616466346131b92f746d702f746d7065747433766636722f66696e6973686564');
SELECT pg_catalog.setval('old_jobs.barriers', 1, true);
SELECT pg_catalog.setval('old_jobs.outbox_ids', 1, false);
ALTER TABLE ONLY old_jobs.header
    ADD CONSTRAINT header_pkey PRIMARY KEY (is_only_row);
ALTER TABLE ONLY old_jobs.heartbeats
    ADD CONSTRAINT heartbeats_pkey PRIMARY KEY (owner);
ALTER TABLE ONLY old_jobs.log
    ADD CONSTRAINT log_pkey PRIMARY KEY ("position");
ALTER TABLE ONLY old_jobs.map
    ADD CONSTRAINT map_pkey PRIMARY KEY (key);
ALTER TABLE ONLY old_jobs.receipts
    ADD CONSTRAINT receipts_at_key UNIQUE (at);
ALTER TABLE ONLY old_jobs.receipts
    ADD CONSTRAINT receipts_pkey PRIMARY KEY (owner, batch);
ALTER TABLE ONLY old_jobs.reservations
    ADD CONSTRAINT reservations_pkey PRIMARY KEY (owner);
CREATE INDEX heartbeats_by_age ON old_jobs.heartbeats USING btree (opened_at);
CREATE INDEX log_by_stream ON old_jobs.log USING btree (stream, "position") WHERE (stream IS NOT NULL);
CREATE INDEX log_operations ON old_jobs.log USING btree ("position") WHERE (sequence IS NOT NULL);
CREATE INDEX reservations_by_expiry ON old_jobs.reservations USING btree (expires_at);
REVOKE ALL ON FUNCTION old_jobs.answer_queries(known old_jobs.witness, queries old_jobs.query[]) FROM PUBLIC;
REVOKE ALL ON FUNCTION old_jobs.apply_action(action text, argument jsonb) FROM PUBLIC;
REVOKE ALL ON FUNCTION old_jobs.apply_batch(known old_jobs.witness, b old_jobs.batch) FROM PUBLIC;
REVOKE ALL ON FUNCTION old_jobs.barrier() FROM PUBLIC;
REVOKE ALL ON FUNCTION old_jobs.enqueue_v1(expected_id text, entry bytea) FROM PUBLIC;
