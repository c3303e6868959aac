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
INSERT INTO old_jobs.header VALUES (true, 'f44534a51768fc0c131d3ba977e4da5b', 1769904000000000000, 2, 2, '00:00:20', 0, NULL, '5/16578', 7723564093277407223, '00000001', 4, NULL);
INSERT INTO old_jobs.heartbeats VALUES (894045580830989418, 'old-host', 18479, 862217, '6664cb4b-7b6f-47a1-a936-53b6ce9c51fd/4323455642007240698', '2026-12-26 10:53:28.688977+00', '2026-12-26 10:53:28.688977+00', '2026-12-26 10:53:28.71541+00');
INSERT INTO old_jobs.log VALUES (1, 1, 1769904000000000000, 2561531858, '\xd1925b134b990d799153224005493761', 'operation', NULL, '\x707572636861736573', NULL, '\x9a01a970757263686173657301a9636f6d706c65746564a0cf188ff64f868b0000c4107093fda846e50b267da144f7b3683ee1c40b22636f6d706c657465642200c400');
INSERT INTO old_jobs.log VALUES (2, NULL, 1769904000000000000, 21744265, '\x188eb0cc09eb106c54512ef50e18f95e', 'durability/labels', NULL, NULL, NULL, '\x980ba56f72646572a970757263686173657301a9636f6d706c65746564cf188ff64f868b0000009192a8637573746f6d6572a9636f6d706c65746564');
INSERT INTO old_jobs.log VALUES (3, 2, 1769904000000000000, 1051476496, '\xf944aa53c3604b05e2a64a8d58864371', 'operation', NULL, '\x707572636861736573', NULL, '\x9a01a970757263686173657301a777616974696e67a0cf188ff64f868b0000c41071ce8ff4c179188015b1c36fa4d86d95c4092277616974696e672200c400');
INSERT INTO old_jobs.log VALUES (4, NULL, 1769904000000000000, 271464396, '\xcb10274990f4cce8f91f076464e709b0', 'durability/labels', NULL, NULL, NULL, '\x980ba56f72646572a970757263686173657301a777616974696e67cf188ff64f868b0000009192a8637573746f6d6572a777616974696e67');
INSERT INTO old_jobs.log VALUES (5, 3, 1769904000000000000, 3372257894, '\x34c7bb3b0d57c03f169453748350abbe', 'operation', NULL, '\x707572636861736573', NULL, '\x9a01a970757263686173657301a9756e6365727461696ea0cf188ff64f868b0000c41006f0ce347185bdee8b5081b9f3d31f26c40b22756e6365727461696e2200c400');
INSERT INTO old_jobs.log VALUES (6, NULL, 1769904000000000000, 408471839, '\xdec4a9fca0dabaf1283293b0ec136c94', 'durability/labels', NULL, NULL, NULL, '\x980ba56f72646572a970757263686173657301a9756e6365727461696ecf188ff64f868b0000009192a8637573746f6d6572a9756e6365727461696e');
INSERT INTO old_jobs.log VALUES (7, NULL, 1769904000000000000, 4257413504, '\xb7ae17ac2c0a171fd92a6cca3f532313', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a9636f6d706c6574656401cf188ff64f868b0000cf188ff64f868b000000a770656e64696e67c4107093fda846e50b267da144f7b3683ee10000000000c0c0c0c0c090c0c0c0c000c2cf188ff64f868b0000010000c3c2c2c20090c09000900000c29192a8637573746f6d6572a9636f6d706c65746564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (8, NULL, 1769904000000000000, 3472682870, '\x1ec760fd0a8952a7c39208f412767ba8', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a777616974696e6703cf188ff64f868b0000cf188ff64f868b000000a770656e64696e67c41071ce8ff4c179188015b1c36fa4d86d950000000000c0c0c0c0c090c0c0c0c000c2cf188ff64f868b0000030000c3c2c2c20090c09000900000c29192a8637573746f6d6572a777616974696e67c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (9, NULL, 1769904000000000000, 1531664158, '\x13d43cf33c710eb438d70a110dafe458', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a9756e6365727461696e05cf188ff64f868b0000cf188ff64f868b000000a770656e64696e67c41006f0ce347185bdee8b5081b9f3d31f260000000000c0c0c0c0c090c0c0c0c000c2cf188ff64f868b0000050000c3c2c2c20090c09000900000c29192a8637573746f6d6572a9756e6365727461696ec400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (10, NULL, 1769904000000000000, 2409017321, '\xa0b2276b2c4b92f2611c8619fc8d152b', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a9636f6d706c6574656401cf188ff64f868b0000cf188ff64f868b000007a772756e6e696e67c4107093fda846e50b267da144f7b3683ee1000000cf3a14ef74474f457ec0c0c0c0c0c090c0c0c0ae6f6c642d686f73743a313834373900c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a9636f6d706c65746564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (11, NULL, 1769904000000000000, 1707550177, '\x5e3c1612cb6f81818434f3d92947027f', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22636f6d706c65746564222c2271756f7465225d', '\x9503c41e02206f72646572001080010120636f6d706c65746564002071756f746500cf188ff64f868b0000c40139c4105d0ea373d1acad5fefbf8b5a72b00d42');
INSERT INTO old_jobs.log VALUES (12, NULL, 1769904000000000000, 3592877761, '\x52a0da42651dba32453cf75b0203a834', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000001056f72646572a473746570c41e02206f72646572001080010120636f6d706c65746564002071756f746500a571756f7465c2c0cf188ff64f868b000000000000c0c0c0c200c200cde16fc300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (13, NULL, 1769904000000000000, 3606588866, '\x5660e4714ded477d0e360a475fa01620', 'durability/effect', 'intent', NULL, '\x5b2273656e64222c22636f6d706c65746564225d', '\xdc00130201c412022073656e640020636f6d706c6574656400cf188ff64f868b000000cf188ff64f868b00000101cf3a14ef74474f457ec4103d881c60baf45ae6e86f6679dd29a2ad00cf0000000df847580000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (14, NULL, 1769904000000000000, 1971760510, '\xac0ec9259c7608bd8acb552cdd2020bf', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000001056f72646572a6656666656374c412022073656e640020636f6d706c6574656400a473656e64c3c4177b226d657373616765223a22636f6d706c65746564227dcf188ff64f868b000000000100c0c0c0c200c200ce0014aab7c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (15, NULL, 1769904000000000000, 952529282, '\x879dc2d0118b549d9f86e2a109cdfb68', 'durability/effect', 'accepted', NULL, '\x5b2273656e64222c22636f6d706c65746564225d', '\xdc00130202c412022073656e640020636f6d706c6574656400cf188ff64f868b00000dcf188ff64f868b00000101cf3a14ef74474f457ec4103d881c60baf45ae6e86f6679dd29a2ad00000001c4102273656e7420636f6d706c6574656422c0c000c2');
INSERT INTO old_jobs.log VALUES (16, NULL, 1769904000000000000, 839201274, '\x7d6c7d1629af10a9214f1ff81904754f', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a9636f6d706c6574656401cf188ff64f868b0000cf188ff64f868b00000aa9636f6d706c65746564c4107093fda846e50b267da144f7b3683ee100000000c0c0c0c4145b392c2273656e7420636f6d706c65746564225dc0c090c0c0c0c000c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a9636f6d706c65746564c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (17, NULL, 1769904000000000000, 3595626832, '\x8b0b6ee6f5ef200443958dacff6801ba', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a777616974696e6703cf188ff64f868b0000cf188ff64f868b000008a772756e6e696e67c41071ce8ff4c179188015b1c36fa4d86d95000000cf3a14ef74474f457ec0c0c0c0c0c090c0c0c0ae6f6c642d686f73743a313834373900c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a777616974696e67c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (18, NULL, 1769904000000000000, 1651478845, '\x03adecff51301f08e7b53f61ada6a694', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c2277616974696e67222c2271756f7465225d', '\x9503c41c02206f7264657200108001012077616974696e67002071756f746500cf188ff64f868b0000c40137c41031ece72abd8edce73fd747b337bedb67');
INSERT INTO old_jobs.log VALUES (19, NULL, 1769904000000000000, 3635787679, '\x69ed28d37fc9e5e7c64a2fd9c5392b57', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000003056f72646572a473746570c41c02206f7264657200108001012077616974696e67002071756f746500a571756f7465c2c0cf188ff64f868b000000000000c0c0c0c200c200cdcea4c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (20, NULL, 1769904000000000000, 3946897600, '\xc5f4f88947c7289d50a757565d8cd2d8', 'durability/effect', 'intent', NULL, '\x5b2273656e64222c2277616974696e67225d', '\xdc00130201c410022073656e64002077616974696e6700cf188ff64f868b000000cf188ff64f868b00000101cf3a14ef74474f457ec41020b583958d6447351304541dd45d63d200cf0000000df847580000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (21, NULL, 1769904000000000000, 2475886617, '\x5814ff2e4fd2564714eef6cb9b97bb7a', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000003056f72646572a6656666656374c410022073656e64002077616974696e6700a473656e64c3c4157b226d657373616765223a2277616974696e67227dcf188ff64f868b000000000100c0c0c0c200c200ce0012cbe1c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (22, NULL, 1769904000000000000, 4092049992, '\xc0d0c39b41f801af036d0259ab1c834e', 'durability/effect', 'accepted', NULL, '\x5b2273656e64222c2277616974696e67225d', '\xdc00130202c410022073656e64002077616974696e6700cf188ff64f868b000014cf188ff64f868b00000101cf3a14ef74474f457ec41020b583958d6447351304541dd45d63d200000001c40e2273656e742077616974696e6722c0c000c2');
INSERT INTO old_jobs.log VALUES (23, NULL, 1769904000000000000, 2882588783, '\xb238796418a5303c1f87eca1d4901a42', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000003056f72646572a477616974c40901617070726f76616ca8617070726f76616cc2c0cf188ff64f868b000000000000c0c0c0c200c200ce005ebb09c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (24, NULL, 1769904000000000000, 4012399564, '\x95b5e9216816374e051f105c9a70b1ad', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a777616974696e6703cf188ff64f868b0000cf188ff64f868b000011a777616974696e67c41071ce8ff4c179188015b1c36fa4d86d9500000000c0a56576656e74c0c0c0a8617070726f76616c90c0c0c0c000c200000000c2c2c2c20091c40945617070726f76616cc09000900000c29192a8637573746f6d6572a777616974696e67c400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (25, NULL, 1769904000000000000, 1355966399, '\x1f677828af54c10f7920a2eca37ab26f', 'durability/job', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a9756e6365727461696e05cf188ff64f868b0000cf188ff64f868b000009a772756e6e696e67c41006f0ce347185bdee8b5081b9f3d31f26000000cf3a14ef74474f457ec0c0c0c0c0c090c0c0c0ae6f6c642d686f73743a313834373900c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a9756e6365727461696ec400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (26, NULL, 1769904000000000000, 848577696, '\x3a81f0e552780b360363a5acb9431589', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22756e6365727461696e222c2271756f7465225d', '\x9503c41e02206f72646572001080010120756e6365727461696e002071756f746500cf188ff64f868b0000c40139c410c285cd3a52cdc7047296728454440b4c');
INSERT INTO old_jobs.log VALUES (27, NULL, 1769904000000000000, 2043425307, '\xa8237f44dbf2ab9b5c4e0c5f1e9614e6', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000005056f72646572a473746570c41e02206f72646572001080010120756e6365727461696e002071756f746500a571756f7465c2c0cf188ff64f868b000000000000c0c0c0c200c200cdcf90c300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (28, NULL, 1769904000000000000, 3207188103, '\x9f9fb6da137567ae4b0f83bf52e7510e', 'durability/effect', 'intent', NULL, '\x5b2273656e64222c22756e6365727461696e225d', '\xdc00130201c412022073656e640020756e6365727461696e00cf188ff64f868b000000cf188ff64f868b00000101cf3a14ef74474f457ec4106cd9a6a808d43639ee5672060c59d03000cf0000000df847580000c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (29, NULL, 1769904000000000000, 4053570290, '\x268e8b71e27a4de76b5342692bd7b092', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000005056f72646572a6656666656374c412022073656e640020756e6365727461696e00a473656e64c3c4177b226d657373616765223a22756e6365727461696e227dcf188ff64f868b000000000100c0c0c0c200c200ce0011dbbbc300c200c200c090c000c400');
INSERT INTO old_jobs.log VALUES (30, NULL, 1769904000000000000, 202401515, '\xc37deb03e0bf683ab9ec05760ac09560', 'durability/effect', 'released', NULL, '\x5b2273656e64222c22756e6365727461696e225d', '\xdc00130205c412022073656e640020756e6365727461696e00cf188ff64f868b00001ccf188ff64f868b00000101cf3a14ef74474f457ec4106cd9a6a808d43639ee5672060c59d03000cf0000000df847580000c0c0aa72756e2d6661696c6564b754696d656f75744572726f723a206e6f20616e73776572cf188ff64f868b0000c2');
INSERT INTO old_jobs.log VALUES (31, NULL, 1769904000000000000, 3432925585, '\x7c03b9725ee38de54e79ca3b57571daf', 'durability/call', NULL, NULL, NULL, '\xdc001f08c40e0000000000000005056f72646572a6656666656374c412022073656e640020756e6365727461696e00a473656e64c3c4177b226d657373616765223a22756e6365727461696e227dcf188ff64f868b00001d000100c0c0b754696d656f75744572726f723a206e6f20616e73776572c200c21dce0011dbbbc300c200c200d96f54726163656261636b20286d6f737420726563656e742063616c6c206c617374293a0a202046696c65202274657374732f737570706f72742f6f6c645f6a6f62732e7079222c206c696e652034332c20696e2073656e640a54696d656f75744572726f723a206e6f20616e7377657290c000c400');
INSERT INTO old_jobs.log VALUES (32, NULL, 1769904000000000000, 1860818120, '\x4bbdb40d9c5898a8d0ffec17b276de65', 'durability/effect', 'uncertain', NULL, '\x5b2273656e64222c22756e6365727461696e225d', '\xdc00130203c412022073656e640020756e6365727461696e00cf188ff64f868b00001ecf188ff64f868b00000101cf3a14ef74474f457ec4106cd9a6a808d43639ee5672060c59d03000cf0000000df84758000002c0c0b754696d656f75744572726f723a206e6f20616e7377657200c2');
INSERT INTO old_jobs.log VALUES (33, NULL, 1769904000000000000, 975515299, '\xe173e1483c50fb0eea09f63ce79b19a9', 'durability/park', NULL, NULL, NULL, '\xdc003507a56f72646572a970757263686173657301a9756e6365727461696e05cf188ff64f868b0000cf188ff64f868b000019a67061726b6564c41006f0ce347185bdee8b5081b9f3d31f2600000000c0a9756e6365727461696ed9f0456666656374556e6365727461696e4572726f723a2065666665637420282773656e64272c2027756e6365727461696e272920697320756e6365727461696e2061667465722054696d656f75744572726f723a206e6f20616e737765723a2074686520656666656374206d6179206f72206d6179206e6f7420686176652068617070656e656420616e642077696c6c206e6f742062652072657065617465643b20636865636b207468652070726f76696465722773207265636f7264732c207468656e2063616c6c207265736f6c766528292077697468204163636570746564206f72204e6f74506572666f726d6564c0c412022073656e640020756e6365727461696e00c090c0c0c0c000c200000000c2c2c2c20090c09000900000c29192a8637573746f6d6572a9756e6365727461696ec400a000c2c0c200');
INSERT INTO old_jobs.log VALUES (34, 4, 1769904000000000000, 2527465936, '\xd3e5c6ec921024a0738a2d4462c1039f', 'operation', NULL, '\x707572636861736573', NULL, '\x9a01a970757263686173657301aa756e7265636f72646564a0cf188ff64f868b0000c41040912d2098796621f4c8ce1af94a5991c40c22756e7265636f726465642200c400');
INSERT INTO old_jobs.log VALUES (35, NULL, 1769904000000000000, 2752227356, '\xcd12f67501711d712fdebe83cb62f2a3', 'durability/labels', NULL, NULL, NULL, '\x980ba56f72646572a970757263686173657301aa756e7265636f72646564cf188ff64f868b0000009192a8637573746f6d6572aa756e7265636f72646564');
INSERT INTO old_jobs.map VALUES (9, '\x0268616e646c65723a6f72646572', '\x9305a9707572636861736573cf188ff64f868b0000');
INSERT INTO old_jobs.map VALUES (0, '\x066f72646572', '\x92a970757263686173657300');
INSERT INTO old_jobs.map VALUES (0, '\x0873656e64', '\x92c290');
INSERT INTO old_jobs.map VALUES (11, '\x2002206f72646572001080010120636f6d706c65746564002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (26, '\x2002206f72646572001080010120756e6365727461696e002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (18, '\x2002206f7264657200108001012077616974696e67002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (32, '\x2103022073656e640020756e6365727461696e00', NULL);
INSERT INTO old_jobs.map VALUES (33, '\x2246616fecfe1cd8b7c1ba6e079ffcc4c3610000000000000005056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (33, '\x26056f7264657206f0ce347185bdee8b5081b9f3d31f260000000000000005', NULL);
INSERT INTO old_jobs.map VALUES (24, '\x26056f7264657271ce8ff4c179188015b1c36fa4d86d950000000000000003', NULL);
INSERT INTO old_jobs.map VALUES (33, '\x28067061726b6564056f726465720000000000000005', NULL);
INSERT INTO old_jobs.map VALUES (24, '\x280777616974696e67056f726465720000000000000003', NULL);
INSERT INTO old_jobs.map VALUES (16, '\x2809636f6d706c65746564056f726465720000000000000001', NULL);
INSERT INTO old_jobs.map VALUES (16, '\x290000000000000001056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (24, '\x290000000000000003056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (33, '\x290000000000000005056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (16, '\x2be77009b07974ffff0000000000000001056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (12, '\x2c0000000000000001056f726465720933140a2b363bfb286cb7b862b54026', NULL);
INSERT INTO old_jobs.map VALUES (14, '\x2c0000000000000001056f726465725574c0771c8a60b6246c96c88754d672', NULL);
INSERT INTO old_jobs.map VALUES (21, '\x2c0000000000000003056f726465729335578cad7c507fb7f821e0a56b8aae', NULL);
INSERT INTO old_jobs.map VALUES (23, '\x2c0000000000000003056f72646572a0422506a348edaa4c620ca8f4104384', NULL);
INSERT INTO old_jobs.map VALUES (19, '\x2c0000000000000003056f72646572f662b24273fa9efc147db2e30da2be3a', NULL);
INSERT INTO old_jobs.map VALUES (27, '\x2c0000000000000005056f7264657200a9eb7fdcb91565e8fdf874f10f2d67', NULL);
INSERT INTO old_jobs.map VALUES (31, '\x2c0000000000000005056f72646572dbb9b8743c66ff41bdb543c79977d80f', NULL);
INSERT INTO old_jobs.map VALUES (27, '\x2d00a9eb7fdcb91565e8fdf874f10f2d670000000000000005056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (12, '\x2d0933140a2b363bfb286cb7b862b540260000000000000001056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (14, '\x2d5574c0771c8a60b6246c96c88754d6720000000000000001056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (21, '\x2d9335578cad7c507fb7f821e0a56b8aae0000000000000003056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (31, '\x2ddbb9b8743c66ff41bdb543c79977d80f0000000000000005056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (19, '\x2df662b24273fa9efc147db2e30da2be3a0000000000000003056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (32, '\x2e022073656e640020756e6365727461696e00', NULL);
INSERT INTO old_jobs.map VALUES (15, '\x30022073656e640020636f6d706c6574656400', NULL);
INSERT INTO old_jobs.map VALUES (32, '\x30022073656e640020756e6365727461696e00', NULL);
INSERT INTO old_jobs.map VALUES (22, '\x30022073656e64002077616974696e6700', NULL);
INSERT INTO old_jobs.map VALUES (33, '\x31056f7264657206f0ce347185bdee8b5081b9f3d31f26', NULL);
INSERT INTO old_jobs.map VALUES (24, '\x31056f7264657271ce8ff4c179188015b1c36fa4d86d95', NULL);
INSERT INTO old_jobs.map VALUES (6, '\x3417348d216aef6f1e6f8d9ba5a38ba8df', NULL);
INSERT INTO old_jobs.map VALUES (35, '\x341a75cc5cb4b809a16f980b6e7db54309', NULL);
INSERT INTO old_jobs.map VALUES (2, '\x3458e07faa4ef9db4de030ded277de5b2b', NULL);
INSERT INTO old_jobs.map VALUES (4, '\x346e5b7eedd070db3b85169366851b277b', NULL);
INSERT INTO old_jobs.map VALUES (4, '\x3543d0abc3e057db78f4d6207fadb98256188ff64f868b000000000000000000006e5b7eedd070db3b85169366851b277b', NULL);
INSERT INTO old_jobs.map VALUES (2, '\x356e1ffa9edfa29525cb708a4eea4bacb7188ff64f868b0000000000000000000058e07faa4ef9db4de030ded277de5b2b', NULL);
INSERT INTO old_jobs.map VALUES (35, '\x357993d81ec399aa78d90cca54e0296604188ff64f868b000000000000000000001a75cc5cb4b809a16f980b6e7db54309', NULL);
INSERT INTO old_jobs.map VALUES (6, '\x35ff0d175e6938f380f8f986b77a9a2802188ff64f868b0000000000000000000017348d216aef6f1e6f8d9ba5a38ba8df', NULL);
INSERT INTO old_jobs.map VALUES (33, '\x3e0000000000000005056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (1, '\x40393a7075726368617365733a313a636f6d706c65746564', NULL);
INSERT INTO old_jobs.map VALUES (5, '\x40393a7075726368617365733a313a756e6365727461696e', NULL);
INSERT INTO old_jobs.map VALUES (34, '\x40393a7075726368617365733a313a756e7265636f72646564', NULL);
INSERT INTO old_jobs.map VALUES (3, '\x40393a7075726368617365733a313a77616974696e67', NULL);
INSERT INTO old_jobs.map VALUES (34, '\x50707572636861736573', '\x0000000000000004');
INSERT INTO old_jobs.map VALUES (0, '\x016d6f7665', '\x93a6616374697665d9203765326537333663326361303561356135613234666166316266376638633338bb2f746d702f746d7065747433766636722f756e66696e6973686564');
INSERT INTO old_jobs.map VALUES (0, '\x100000000000000001', '\x9da9707572636861736573a8656e717565756564a0cf188ff64f868b0000c40a22656e71756575656422c000a56f726465729192a8637573746f6d6572a8656e717565756564c0c0a000');
SELECT pg_catalog.setval('old_jobs.barriers', 1, true);
SELECT pg_catalog.setval('old_jobs.outbox_ids', 1, true);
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
