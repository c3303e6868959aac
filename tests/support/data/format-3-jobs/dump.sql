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
CREATE TYPE old_jobs.key_range AS (
	low bytea,
	high bytea
);
CREATE TYPE old_jobs.put AS (
	key bytea,
	value bytea,
	"position" bigint,
	before_head bigint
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
CREATE TYPE old_jobs.write AS (
	reads old_jobs.query[],
	guard_keys bytea[],
	guard_positions bigint[],
	deletes bytea[],
	puts old_jobs.put[],
	records old_jobs.log[],
	rewrites old_jobs.log[],
	sequence_key bytea,
	is_new_work boolean,
	reserve old_jobs.key_range[]
);
CREATE TYPE old_jobs.batch AS (
	owner bigint,
	number bigint,
	writes old_jobs.write[],
	stages integer[],
	may_skip_lock boolean,
	reserve_for bigint
);
CREATE TABLE old_jobs.map (
    "position" bigint NOT NULL,
    key bytea NOT NULL,
    value bytea
)
WITH (autovacuum_vacuum_scale_factor='0.01');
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
CREATE FUNCTION old_jobs.answer_query(witness jsonb, request jsonb) RETURNS old_jobs.response
    LANGUAGE plpgsql STABLE SECURITY DEFINER
    SET search_path TO 'old_jobs', 'pg_temp'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    AS $$
DECLARE
    known witness := jsonb_populate_record(NULL::witness, witness);
    state witness := checked_state(known);
    result bytea := run_query(jsonb_populate_record(NULL::query, request));
BEGIN
    RETURN (pack_reply(state, result), NOT state *= known AND NOT pg_is_in_recovery());
END $$;
CREATE FUNCTION old_jobs.answer_without_lock(known old_jobs.witness, b old_jobs.batch) RETURNS old_jobs.response
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    w write;
    state witness;
    result bytea;
    results bytea;
BEGIN
    FOREACH w IN ARRAY b.writes LOOP
        result := check_write(w);
        IF result IS NULL AND num_nonnulls(w.deletes, w.puts, w.records, w.rewrites) > 0 THEN
            RETURN NULL;
        END IF;
        state := coalesce(state, checked_state(known));
        results := coalesce(results, '') || coalesce(result, pack_result('applied', state.head + 1));
    END LOOP;
    IF state.restored_at <> known.restored_at THEN
        RETURN NULL;
    END IF;
    RETURN (pack_reply(state, pack_list(cardinality(b.writes), results)), NOT state *= known);
END $$;
CREATE FUNCTION old_jobs.apply_action(action text, argument jsonb) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'old_jobs', 'pg_temp'
    SET lock_timeout TO '2s'
    AS $$
BEGIN
    CASE action
    WHEN 'open', 'heartbeat' THEN
        INSERT INTO heartbeats
        SELECT owner, host, pid, process_start, process_scope FROM jsonb_populate_record(NULL::heartbeats, argument)
        ON CONFLICT (owner) DO UPDATE SET seen_at = excluded.seen_at;
    WHEN 'close', 'retire' THEN
        -- An owner from another store, or from lost history, has no row.
        INSERT INTO heartbeats VALUES (argument::bigint, '', 0, 0, '') ON CONFLICT DO NOTHING;
        UPDATE heartbeats SET ended_at = clock_timestamp() WHERE owner = argument::bigint AND ended_at IS NULL;
        DELETE FROM receipts WHERE action = 'close' AND owner = argument::bigint
            AND batch < (SELECT max(batch) FROM receipts WHERE owner = argument::bigint);
    WHEN 'review_history', 'mark_restored' THEN
        PERFORM review_history(jsonb_populate_record(NULL::witness, argument), action = 'mark_restored');
    WHEN 'trim' THEN
        -- An owner without a row counts as silent, so the row stays for as long as the owner has an open intent.
        DELETE FROM heartbeats WHERE greatest(seen_at, ended_at) < now() - interval '30 days'
            AND lpad(to_hex(owner), 16, '0') NOT IN (SELECT owner FROM effects WHERE phase = 'intent');
        DELETE FROM receipts AS old WHERE batch < (SELECT max(batch) FROM receipts WHERE owner = old.owner)
            OR at < (SELECT max(at) FROM receipts) - 30 * 86400e9;
        DELETE FROM reservations WHERE expires_at < clock();
    END CASE;
END $$;
CREATE FUNCTION old_jobs.apply_batch(witness jsonb, request jsonb) RETURNS old_jobs.response
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'old_jobs', 'pg_temp'
    SET jit TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET lock_timeout TO '2s'
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET enable_hashjoin TO 'off'
    SET enable_mergejoin TO 'off'
    AS $$
DECLARE
    known witness := jsonb_populate_record(NULL::witness, witness);
    b batch := jsonb_populate_record(NULL::batch, request);
    response response;
    state witness;
    w write;
    r log;
    p put;
    now bigint;
    last_batch bigint;
    has_ended boolean;
    has_reservations boolean;
    wanted key_range[];
    last_sequence bigint;
    result bytea;
    packed bytea := pack_list(cardinality(b.writes), '');
BEGIN
    IF b.may_skip_lock THEN
        response := answer_without_lock(known, b);
        IF response.reply IS NOT NULL THEN
            RETURN response;
        END IF;
    END IF;
    LOCK writer_lock IN EXCLUSIVE MODE;
    state := checked_state(known);
    now := clock();
    SELECT (SELECT batch FROM receipts WHERE owner = b.owner AND batch >= b.number ORDER BY batch DESC LIMIT 1),
        (SELECT ended_at IS NOT NULL FROM heartbeats WHERE owner = b.owner),
        EXISTS (SELECT FROM reservations WHERE expires_at > now)
    INTO last_batch, has_ended, has_reservations;
    IF last_batch = b.number THEN
        RETURN (pack_reply(state, (SELECT results FROM receipts WHERE owner = b.owner AND batch = b.number)), true);
    ELSIF last_batch > b.number THEN
        RAISE 'batch % arrived after batch %', b.number, last_batch;
    END IF;
    FOR i IN 2..cardinality(b.stages) LOOP
    DECLARE
        stage write[] := b.writes[b.stages[i - 1] + 1 : b.stages[i]];
        guard_keys bytea[];
        guard_positions bigint[];
        has_conflicts boolean;
        deletes bytea[];
        puts map[];
        counted_key bytea := '';  -- the row that last_sequence belongs to
        counted_index integer;  -- its place in puts
    BEGIN
        FOREACH w IN ARRAY stage LOOP
            guard_keys := guard_keys || w.guard_keys;
            guard_positions := guard_positions || w.guard_positions;
        END LOOP;
        has_conflicts := positions_of(guard_keys) <> guard_positions;
        FOREACH w IN ARRAY stage LOOP
            IF state.restored_at <> known.restored_at OR (has_reservations AND must_yield(w, b.owner, now)) THEN
                result := pack_result('retry');
            ELSIF has_ended AND w.is_new_work THEN
                result := pack_result('retired');
            ELSIF has_conflicts OR w.reads IS NOT NULL THEN
                result := check_write(w);
            ELSE
                result := NULL;
            END IF;
            IF result IS NOT NULL THEN
                packed := packed || result;
                wanted := wanted || CASE WHEN result = pack_result('retry') THEN w.reserve END;
                CONTINUE;
            END IF;
            IF w.sequence_key <> counted_key THEN
                counted_key := w.sequence_key;
                puts := puts || NULL::map;
                counted_index := cardinality(puts);
                last_sequence := coalesce(
                    (SELECT ('x' || encode(value, 'hex'))::bit(64)::bigint FROM map WHERE key = w.sequence_key), 0);
            END IF;
            packed := packed || pack_result(
                'applied', state.head + 1, CASE WHEN w.sequence_key IS NULL THEN 0 ELSE last_sequence + 1 END);
            FOREACH r IN ARRAY coalesce(w.records, '{}') LOOP
                state.head := state.head + 1;
                IF r.stream IS NOT NULL THEN
                    last_sequence := last_sequence + 1;
                    r.sequence := last_sequence;
                END IF;
                state.digest := substr(sha256(
                    coalesce(state.digest, substr(sha256(textsend(state.journal_id)), 1, 16))
                    || int8send(state.head) || coalesce(int8send(r.sequence), '') || coalesce(r.digest, r.body)), 1, 16);
                INSERT INTO log VALUES (
                    state.head, r.sequence, r.at, r.checksum, state.digest, r.kind, r.phase, r.stream, r.key, r.body);
            END LOOP;
            FOREACH r IN ARRAY coalesce(w.rewrites, '{}') LOOP
                UPDATE log
                SET (at, checksum, kind, phase, key, body) = (r.at, r.checksum, r.kind, r.phase, r.key, r.body)
                WHERE position = r.position;
            END LOOP;
            deletes := deletes || w.deletes;
            FOREACH p IN ARRAY coalesce(w.puts, '{}') LOOP
                IF p.key = w.sequence_key THEN
                    puts[counted_index] := (state.head - p.before_head, p.key, int8send(last_sequence))::map;
                ELSE
                    puts := puts || (coalesce(p.position, state.head - p.before_head), p.key, p.value)::map;
                END IF;
            END LOOP;
        END LOOP;
        IF deletes IS NOT NULL THEN
            DELETE FROM map WHERE key = ANY (deletes);
        END IF;
        INSERT INTO map SELECT * FROM unnest(puts)
        ON CONFLICT (key) DO UPDATE SET position = excluded.position, value = excluded.value;
    END;
    END LOOP;
    IF wanted IS NOT NULL THEN
        INSERT INTO reservations VALUES (b.owner, now, clock() + b.reserve_for, wanted)
        ON CONFLICT (owner) DO UPDATE SET expires_at = excluded.expires_at, ranges = excluded.ranges;
    ELSIF b.reserve_for > 0 THEN
        DELETE FROM reservations WHERE owner = b.owner;
    END IF;
    IF random() < 0.01 THEN
        DELETE FROM receipts WHERE owner = b.owner;
    END IF;
    state.changed_at := greatest(now, state.changed_at + 1);
    INSERT INTO receipts VALUES (state.changed_at, b.owner, b.number, packed);
    RETURN (pack_reply(state, packed), true);
END $$;
CREATE FUNCTION old_jobs.apply_move_step(request jsonb) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'old_jobs', 'pg_temp'
    SET lock_timeout TO '2s'
    AS $$
DECLARE
    s move_step := jsonb_populate_record(NULL::move_step, request);
    move_key bytea := '\x01'::bytea || 'move';
    h header;
BEGIN
    LOCK writer_lock IN EXCLUSIVE MODE;
    SELECT * INTO STRICT h FROM header;
    IF s.name NOT IN ('receive', 'seal') AND h.copier IS DISTINCT FROM s.copier THEN
        RAISE 'another process has taken over the copy' USING ERRCODE = 'JR011';
    END IF;
    CASE s.name
    WHEN 'seal' THEN
        -- Unlike a flag, a constraint waits for transactions that have enqueued, and binds those with an old snapshot.
        -- A second seal fails, because the constraints exist.
        ALTER TABLE map ADD CONSTRAINT journal_was_moved CHECK (key = '\x01'::bytea || 'move') NOT VALID;
        ALTER TABLE log ADD CONSTRAINT journal_was_moved CHECK (false) NOT VALID;
        ALTER TABLE heartbeats ADD CONSTRAINT journal_was_moved CHECK (false) NOT VALID;
        IF EXISTS (SELECT FROM heartbeats WHERE ended_at IS NULL AND owner <> ALL (s.owners)) THEN
            RAISE 'another process has opened it' USING ERRCODE = 'JR011';
        END IF;
    WHEN 'receive' THEN
        IF h.copier IS NULL AND NOT EXISTS (SELECT FROM log) THEN
            LOCK header;  -- waits for transactions that have enqueued, whose entries clear_rows would delete
        END IF;
        -- Accept an incomplete copy of the same journal, or another journal that is empty.
        IF (h.copier IS NULL OR h.journal_id <> s.journal_id)
            AND (h.journal_id = s.journal_id OR EXISTS (SELECT FROM log) OR EXISTS (SELECT FROM map))
        THEN
            RAISE 'the schema contains a journal' USING ERRCODE = 'JR010';
        END IF;
        UPDATE header SET (journal_id, created_at, copier) = (s.journal_id, s.created_at, s.copier);
    WHEN 'put_log' THEN
        DELETE FROM log WHERE position > s.after AND position <= s.through;
        INSERT INTO log SELECT * FROM unnest(s.records);
    WHEN 'clear_rows' THEN
        DELETE FROM map WHERE key <> move_key;
    WHEN 'put_rows' THEN
        INSERT INTO map SELECT * FROM unnest(s.puts);
    WHEN 'activate' THEN
        -- The source's owners never write here. Without a row, they would count as silent.
        INSERT INTO heartbeats (owner, host, pid, process_start, process_scope, ended_at)
        SELECT unnest(s.owners), '', 0, 0, '', now();
        PERFORM setval('outbox_ids', max(id)) FROM outbox;
        h := with_lineage(h, s.failover);
        UPDATE header SET (copier, object_ids, system_id, timeline) = (NULL, h.object_ids, h.system_id, h.timeline);
    END CASE;
    INSERT INTO map SELECT 0, move_key, s.mark WHERE s.mark IS NOT NULL
    ON CONFLICT (key) DO UPDATE SET value = excluded.value;
END $$;
CREATE FUNCTION old_jobs.barrier() RETURNS text
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'old_jobs', 'pg_temp'
    AS $$
BEGIN
    PERFORM setval('barriers', 1);
    -- A SET clause would end before the commit. A cancelled wait for a standby is only reported as a warning.
    RETURN set_config('client_min_messages', 'warning', true) || set_config('synchronous_commit',
        CASE current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, true);
END $$;
CREATE FUNCTION old_jobs.check_write(w old_jobs.write) RETURNS bytea
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    IF w.reads IS NOT NULL THEN
        IF EXISTS (SELECT FROM unnest(w.reads) AS q WHERE sha256(run_query(q)) <> q.digest) THEN
            RETURN pack_result('retry');
        END IF;
    END IF;
    IF positions_of(w.guard_keys) <> w.guard_positions THEN
        RETURN pack_result('conflict', rows => get_rows(w.guard_keys));
    END IF;
    RETURN NULL;
END $$;
CREATE FUNCTION old_jobs.checked_state(known old_jobs.witness) RETURNS old_jobs.witness
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    s record;
BEGIN
    SELECT header AS h, last.digest, coalesce(last.position, 0) AS head,
        coalesce((SELECT at FROM receipts ORDER BY at DESC LIMIT 1), 0) AS changed_at
    INTO STRICT s
    FROM header LEFT JOIN (SELECT position, digest FROM log ORDER BY position DESC LIMIT 1) AS last ON true;
    IF (s.h).oldest_client > 1 OR (s.h).journal_id <> known.journal_id THEN
        RAISE 'its schema was replaced, or migrated for a newer release' USING ERRCODE = 'JR002';
    END IF;
    IF known.failover IS NOT NULL AND NOT with_lineage(s.h, known.failover) *= s.h THEN
        RAISE 'the lineage of the database has changed' USING ERRCODE = 'JR001';
    END IF;
    -- A later mark already accounts for whatever a writer has lost.
    IF ((s.h).restored_at <= known.restored_at OR known.failover IS NULL)
        AND ((s.h).restored_at, s.changed_at, s.digest) IS DISTINCT FROM (known.restored_at, known.changed_at, known.digest)
    THEN
        IF (s.h).restored_at < known.restored_at OR s.changed_at < known.changed_at
            OR known.digest IS DISTINCT FROM (SELECT digest FROM log WHERE position = known.head)
        THEN
            RAISE 'the database has lost commits that this handle has seen' USING ERRCODE = 'JR001';
        END IF;
    END IF;
    RETURN ((s.h).restored_at, s.changed_at, s.head, s.digest, known.journal_id, known.failover)::witness;
END $$;
CREATE FUNCTION old_jobs.clock() RETURNS bigint
    LANGUAGE sql
    RETURN (((date_part('epoch'::text, clock_timestamp()) * ('1000000'::numeric)::double precision))::bigint * 1000);
CREATE PROCEDURE old_jobs.commit_v1(IN witness jsonb, IN request jsonb, OUT reply bytea)
    LANGUAGE plpgsql
    AS $$
DECLARE
    response "old_jobs".response;
    ignored text;  -- an assignment is cheaper than PERFORM
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    response := "old_jobs".apply_batch(witness, request);
    -- Release the lock before the flush, so that all hosts share flushes.
    ignored := set_config('synchronous_commit', 'off', true);
    COMMIT AND CHAIN;
    IF response.needs_barrier THEN
        ignored := "old_jobs".barrier();
        COMMIT;
    END IF;
    reply := response.reply;
END $$;
CREATE FUNCTION old_jobs.enqueue_v1(expected_id text, entry bytea) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'old_jobs', 'pg_temp'
    AS $$
DECLARE
    id bigint := nextval('outbox_ids');
BEGIN
    IF NOT EXISTS (SELECT FROM header WHERE journal_id = expected_id AND copier IS NULL) THEN
        RAISE 'this database does not hold journal %; use a connection to the database of the journal', expected_id;
    END IF;
    INSERT INTO map VALUES (0, '\x10'::bytea || int8send(id), entry);  -- OUTBOX
    RETURN id;
END $$;
CREATE FUNCTION old_jobs.get_rows(keys bytea[]) RETURNS bytea
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN (
        SELECT pack_list(count(*), string_agg(
            pack_row(map.key, map.position, value, sequence, checksum, body), '' ORDER BY map.key))
        FROM map LEFT JOIN log ON value IS NULL AND log.position = map.position
        WHERE map.key = ANY (keys));
END $$;
CREATE PROCEDURE old_jobs.grant_access(IN role name, IN access text)
    LANGUAGE plpgsql
    SET search_path TO 'old_jobs', 'pg_temp'
    AS $$
BEGIN
    IF access NOT IN ('reader', 'writer', 'enqueuer') THEN
        RAISE 'access must be reader, writer or enqueuer, not %', access;
    END IF;
    EXECUTE format('GRANT USAGE ON SCHEMA "old_jobs" TO %I', role);
    IF access <> 'reader' THEN
        EXECUTE format('GRANT EXECUTE ON FUNCTION enqueue_v1 TO %I', role);
    END IF;
    IF access = 'enqueuer' THEN
        RETURN;
    END IF;
    EXECUTE format('GRANT SELECT ON ALL TABLES IN SCHEMA "old_jobs" TO %I', role);
    EXECUTE format('GRANT EXECUTE ON FUNCTION answer_query, barrier TO %I', role);
    IF access = 'writer' THEN
        EXECUTE format('GRANT EXECUTE ON FUNCTION apply_batch, apply_action TO %I', role);
    END IF;
END $$;
CREATE FUNCTION old_jobs.hash_log_v1(after bigint, through bigint) RETURNS bytea
    LANGUAGE sql STABLE
    RETURN (SELECT sha256(string_agg(((int8send(log."position") || log.digest) || log.body), '\x'::bytea ORDER BY log."position")) AS sha256 FROM old_jobs.log WHERE ((log."position" > hash_log_v1.after) AND (log."position" <= hash_log_v1.through)));
CREATE PROCEDURE old_jobs.manage_v1(IN action text, IN argument jsonb, OUT now bigint)
    LANGUAGE plpgsql
    AS $$
BEGIN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    PERFORM "old_jobs".apply_action(action, argument), set_config('synchronous_commit', 'off', true);
    COMMIT AND CHAIN;
    IF action <> 'heartbeat' THEN
        PERFORM "old_jobs".barrier();
        COMMIT;
    END IF;
    now := "old_jobs".clock();
END $$;
CREATE PROCEDURE old_jobs.move_v1(IN request jsonb)
    LANGUAGE plpgsql
    AS $$
BEGIN
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    PERFORM "old_jobs".apply_move_step(request), "old_jobs".barrier();
    COMMIT;
END $$;
CREATE FUNCTION old_jobs.must_yield(w old_jobs.write, writer bigint, now bigint) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM reservations, unnest(ranges) AS r, unnest(w.deletes || ARRAY(SELECT key FROM unnest(w.puts))) AS key
        WHERE expires_at > now AND key >= r.low AND key < r.high
            AND queued_at < coalesce((SELECT queued_at FROM reservations WHERE owner = writer), now));
END $$;
CREATE FUNCTION old_jobs.pack(data bytea) RETURNS bytea
    LANGUAGE sql IMMUTABLE
    RETURN COALESCE((('\xc6'::bytea || int4send(length(data))) || data), '\xc0'::bytea);
CREATE FUNCTION old_jobs.pack(number bigint) RETURNS bytea
    LANGUAGE sql IMMUTABLE
    RETURN COALESCE(('\xd3'::bytea || int8send(number)), '\xc0'::bytea);
CREATE FUNCTION old_jobs.pack_list(count bigint, items bytea) RETURNS bytea
    LANGUAGE sql IMMUTABLE
    RETURN (('\xdd'::bytea || int4send((count)::integer)) || COALESCE(items, '\x'::bytea));
CREATE FUNCTION old_jobs.pack_reply(state old_jobs.witness, result bytea) RETURNS bytea
    LANGUAGE sql IMMUTABLE
    RETURN ((((('\x95'::bytea || old_jobs.pack((state).restored_at)) || old_jobs.pack((state).changed_at)) || old_jobs.pack((state).head)) || old_jobs.pack((state).digest)) || result);
CREATE FUNCTION old_jobs.pack_result(status bytea, "position" bigint DEFAULT 0, sequence bigint DEFAULT 0, rows bytea DEFAULT '\x90'::bytea) RETURNS bytea
    LANGUAGE sql IMMUTABLE
    RETURN (((('\x94'::bytea || old_jobs.pack(status)) || old_jobs.pack("position")) || old_jobs.pack(sequence)) || rows);
CREATE FUNCTION old_jobs.pack_row(key bytea, "position" bigint, value bytea, sequence bigint, checksum bigint, body bytea) RETURNS bytea
    LANGUAGE sql IMMUTABLE
    RETURN (((((('\x96'::bytea || old_jobs.pack(key)) || old_jobs.pack("position")) || old_jobs.pack(value)) || old_jobs.pack(sequence)) || old_jobs.pack(checksum)) || old_jobs.pack(body));
CREATE FUNCTION old_jobs.positions_of(keys bytea[]) RETURNS bigint[]
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN ARRAY(SELECT coalesce((SELECT position FROM map WHERE key = wanted), 0) FROM unnest(keys) AS wanted);
END $$;
CREATE FUNCTION old_jobs.read_unconfirmed_v1(witness jsonb, request jsonb) RETURNS bytea
    LANGUAGE sql STABLE
    RETURN (old_jobs.answer_query(witness, request)).reply;
CREATE PROCEDURE old_jobs.read_v1(IN witness jsonb, IN request jsonb, OUT reply bytea)
    LANGUAGE plpgsql
    AS $$
DECLARE
    response "old_jobs".response := "old_jobs".answer_query(witness, request);
BEGIN
    IF response.needs_barrier THEN
        IF current_setting('transaction_read_only')::boolean THEN  -- a common default for reporting roles
            COMMIT;
            SET TRANSACTION READ WRITE;
        END IF;
        PERFORM "old_jobs".barrier();
    END IF;
    COMMIT;
    reply := response.reply;
END $$;
CREATE FUNCTION old_jobs.review_history(known old_jobs.witness, is_forced boolean) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    old header;
    new header;
    is_lost boolean;
BEGIN
    LOCK writer_lock IN EXCLUSIVE MODE;
    SELECT * INTO STRICT old FROM header;
    new := with_lineage(old, known.failover);
    UPDATE header SET (object_ids, system_id, timeline) = (new.object_ids, new.system_id, new.timeline);
    is_lost := is_forced OR old.object_ids <> new.object_ids OR old.system_id <> new.system_id
        OR (old.timeline <> new.timeline AND known.failover <> 'lossless');
    BEGIN
        PERFORM checked_state(known);
    EXCEPTION WHEN SQLSTATE 'JR001' THEN
        is_lost := true;
    END;
    IF is_lost THEN
        UPDATE header SET restored_at = greatest(clock(), restored_at + 1, known.restored_at + 1);
        -- A RestoredRow under RESTORED_KEY. d920 starts a string of 32 bytes.
        INSERT INTO map
        SELECT head, '\x01'::bytea || 'restored', pack_list(3,
            '\xd920'::bytea || textsend(replace(gen_random_uuid()::text, '-', '')) || pack(head) || pack(clock()))
        FROM (SELECT coalesce(max(position), 0) AS head FROM log) AS last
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
        RETURN get_rows(q.keys);
    WHEN 'head' THEN
        RETURN (SELECT pack(coalesce(max(position), 0)) FROM log);
    WHEN 'last_operation' THEN
        RETURN pack(coalesce((
            SELECT position FROM log WHERE stream >= q.stream AND (stream, position) <= (q.stream, q.position)
                AND stream <= q.stream ORDER BY stream DESC, position DESC LIMIT 1), 0));
    WHEN 'scan' THEN
        RETURN get_rows(ARRAY(
            SELECT key FROM (
                SELECT key, sum(size) OVER (ORDER BY key) - size AS bytes_before FROM (
                    SELECT key, coalesce(length(value), (SELECT length(body) FROM log WHERE position = map.position), 0)
                    FROM map WHERE key >= q.low AND key < q.high ORDER BY key LIMIT q.count
                ) AS page (key, size)
            ) AS sized WHERE bytes_before < q.bytes));
    WHEN 'log' THEN
        positions := ARRAY(SELECT position FROM log WHERE position > q.position ORDER BY position LIMIT q.count);
    WHEN 'operations' THEN
        positions := ARRAY(
            SELECT position FROM log WHERE sequence IS NOT NULL AND position > q.position
            ORDER BY position LIMIT q.count);
    WHEN 'stream' THEN
        -- With "stream = q.stream", the planner could filter the whole log in primary key order.
        positions := ARRAY(
            SELECT position FROM log WHERE (stream, position) > (q.stream, q.position) AND stream <= q.stream
            ORDER BY stream, position LIMIT q.count);
    END CASE;
    RETURN (
        SELECT pack_list(count(*), string_agg(
            pack_row('', position, NULL, sequence, checksum, body), '' ORDER BY position))
        FROM (
            SELECT *, sum(length(body)) OVER (ORDER BY position) - length(body) AS bytes_before
            FROM log WHERE position = ANY (positions)
        ) AS sized WHERE bytes_before < q.bytes);
END $$;
CREATE FUNCTION old_jobs.to_bigint(data bytea) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    RETURN ((('x'::text || lpad(encode(data, 'hex'::text), 16, '0'::text)))::bit(64))::bigint;
CREATE FUNCTION old_jobs.to_text(data bytea) RETURNS text
    LANGUAGE sql STABLE
    RETURN CASE WHEN (POSITION(('\x00'::bytea) IN (data)) = 0) THEN convert_from(data, 'UTF8'::name) ELSE encode(data, 'escape'::text) END;
CREATE FUNCTION old_jobs.to_time(nanoseconds bigint) RETURNS timestamp with time zone
    LANGUAGE sql IMMUTABLE
    RETURN to_timestamp((((nanoseconds)::numeric / '1000000000'::numeric))::double precision);
CREATE FUNCTION old_jobs.unpack(stored bytea) RETURNS bytea[]
    LANGUAGE plpgsql IMMUTABLE STRICT
    AS $$
DECLARE
    body bytea := stored || '';  -- decompresses it once
    done integer := CASE get_byte(body, 0) WHEN 220 THEN 3 ELSE 1 END;
    marker integer;
    prefix integer;
    size integer;
    fields bytea[];
BEGIN
    WHILE done < length(body) LOOP
        marker := get_byte(body, done);
        IF marker BETWEEN 160 AND 191 THEN  -- fixstr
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
        fields := array_append(fields, CASE WHEN marker <> 192 THEN substr(body, done + prefix + 1, size) END);
        done := done + prefix + size;
    END LOOP;
    RETURN fields;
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
    h.object_ids := split_part(pg_relation_filepath('pg_class'), '/', -2) || '/' || 'log'::regclass::oid;
    IF failover <> 'unchecked' THEN
        h.system_id := (pg_control_system()).system_identifier;
        -- pg_control_checkpoint() still reports the old timeline after a promotion.
        h.timeline := left(pg_walfile_name(pg_current_wal_lsn()), 8);
    END IF;
    RETURN h;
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
    LATERAL old_jobs.unpack(map.value) field(field)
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
INSERT INTO old_jobs.header VALUES (true, '20c2682a1f4a4006bf1a1e4234bc5975', 1798234279423312000, 1, 1, '00:00:20', 0, NULL, '5/18006', 7723350421469743038, '00000001');
INSERT INTO old_jobs.heartbeats VALUES (3684564689521036015, 'old-host', 23010, 501900, 'be405444-589b-4d3b-bb21-59b4fdeac11c/4323455642007240698', '2026-12-25 21:31:19.556856+00', '2026-12-25 21:31:19.556856+00', '2026-12-25 21:31:20.591614+00');
INSERT INTO old_jobs.heartbeats VALUES (529285760727884287, 'old-host', 23010, 501900, 'be405444-589b-4d3b-bb21-59b4fdeac11c/4323455642007240698', '2026-12-25 21:31:20.639953+00', '2026-12-25 21:31:20.639953+00', '2026-12-25 21:31:20.86725+00');
INSERT INTO old_jobs.heartbeats VALUES (4255377427845328192, 'old-host', 23128, 502233, 'be405444-589b-4d3b-bb21-59b4fdeac11c/4323455642007240698', '2026-12-25 21:31:20.922142+00', '2026-12-25 21:31:20.922142+00', NULL);
INSERT INTO old_jobs.heartbeats VALUES (277760110718414891, 'old-host', 23010, 501900, 'be405444-589b-4d3b-bb21-59b4fdeac11c/4323455642007240698', '2026-12-25 21:31:21.135373+00', '2026-12-25 21:31:21.135373+00', '2026-12-25 21:31:21.186995+00');
INSERT INTO old_jobs.log VALUES (1, 1, 1767225600000000000, 157636779, '\x0d625fc32a2a850ee355992895bf7e2c', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a9636f6d706c65746564a0cf18867251edfa0000c4107093fda846e50b267da144f7b3683ee1c40b22636f6d706c657465642200c400');
INSERT INTO old_jobs.log VALUES (3, 3, 1767225600000000000, 2153722088, '\x3763365cb9096d83e4dda1a6dd2c8d74', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a9657868617573746564a0cf18867251edfa0000c410a679e9739a7ab03113aebc18ea3dc282c40b226578686175737465642200c400');
INSERT INTO old_jobs.log VALUES (4, NULL, 1767225600000000000, 750143969, '\x0679c7f26a35474f1e93d719ef18f7f3', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a9636f6d706c6574656401cf18867251edfa0000cf18867251edfa000000a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (5, NULL, 1767225600000000000, 1655590491, '\x24f6b14b5c86b800ddfd5fd1b2e68a95', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22636f6d706c65746564222c2271756f7465225d', '\x9503c41e02206f72646572001080010120636f6d706c65746564002071756f746500cf18867251edfa0000c40139c4105d0ea373d1acad5fefbf8b5a72b00d42');
INSERT INTO old_jobs.log VALUES (6, NULL, 1767225600000000000, 1830661292, '\xc8f6d5d98c368fda0a34f217e079205e', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000001056f72646572a473746570c41e02206f72646572001080010120636f6d706c65746564002071756f746500a571756f7465c2c0cf18867251edfa000000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (7, NULL, 1767225600000000000, 1101931655, '\x7b5ebe3c09b10a37b808e700b6cb692d', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c22636f6d706c657465642f6669727374225d', '\xdc00130201c41802206d61696c0020636f6d706c657465642f666972737400cf18867251edfa000000cf18867251edfa00000101cf332234103ed94aefc410a0cf5f97d13b0b6304b95e1bceae25a300cf0000000df8475800cf1886725fe6415800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (8, NULL, 1767225600000000000, 498881974, '\xb1064389a8ffdbef918b3db3849cdbee', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000001056f72646572a6656666656374c41802206d61696c0020636f6d706c657465642f666972737400a46d61696cc3c42c7b226d657373616765223a22636f6d706c657465642f6669727374222c2274657874223a2268656c6c6f227dcf18867251edfa000000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (9, NULL, 1767225600000000000, 1291725780, '\x4833cb47133194e4baef2577b9802111', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c22636f6d706c657465642f6669727374225d', '\xdc00130202c41802206d61696c0020636f6d706c657465642f666972737400cf18867251edfa000007cf18867251edfa00000101cf332234103ed94aefc410a0cf5f97d13b0b6304b95e1bceae25a300000001c41122636f6d706c657465642f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (10, NULL, 1767225600000000000, 3902468565, '\x46d4c19bfa3ecf17970982cd246ca4b4', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c22636f6d706c657465642f7365636f6e64225d', '\xdc00130201c41902206d61696c0020636f6d706c657465642f7365636f6e6400cf18867251edfa000000cf18867251edfa00000101cf332234103ed94aefc4101a6a7c7bed55c9e51f100f34143e8aa500cf0000000df8475800cf1886725fe6415800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (11, NULL, 1767225600000000000, 3666586823, '\xb72500411674ff75028723df7005f893', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000001056f72646572a6656666656374c41902206d61696c0020636f6d706c657465642f7365636f6e6400a46d61696cc3c42d7b226d657373616765223a22636f6d706c657465642f7365636f6e64222c2274657874223a2268656c6c6f227dcf18867251edfa000000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (12, NULL, 1767225600000000000, 4278563350, '\xa7a89e4cb55e041dfd85bc6c9c9d2cf0', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c22636f6d706c657465642f7365636f6e64225d', '\xdc00130202c41902206d61696c0020636f6d706c657465642f7365636f6e6400cf18867251edfa00000acf18867251edfa00000101cf332234103ed94aefc4101a6a7c7bed55c9e51f100f34143e8aa500000001c41222636f6d706c657465642f7365636f6e6422c0c000c2');
INSERT INTO old_jobs.log VALUES (13, NULL, 1767225600000000000, 3307519836, '\x00ed8090aa2d1dcbe4accb027e88afaa', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a9636f6d706c6574656401cf18867251edfa0000cf18867251edfa000004a9636f6d706c65746564c40000000000c0c0c0c40139c0c090c0c0');
INSERT INTO old_jobs.log VALUES (14, NULL, 1767225600000000000, 3213098288, '\xcbdc151a2ce75f19e96873661a9c7603', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a665726173656402cf18867251edfa0000cf18867251edfa000000a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (16, NULL, 1767225600000000000, 1959910059, '\x4dc0a5fe06078a315fb6f6422e825bd4', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000002056f72646572a473746570c41b02206f72646572001080010120657261736564002071756f746500a571756f7465c2c0cf18867251edfa000000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (17, NULL, 1767225600000000000, 543301974, '\x3551151c30023e1cdf913d487bba93c0', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c226572617365642f6669727374225d', '\xdc00130201c41502206d61696c00206572617365642f666972737400cf18867251edfa000000cf18867251edfa00000101cf332234103ed94aefc41058bc4c666718f4b0f9821f5659675c5e00cf0000000df8475800cf1886725fe6415800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (20, NULL, 1767225600000000000, 3145097428, '\xc149f818121c3267fa3036358135e940', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c226572617365642f7365636f6e64225d', '\xdc00130201c41602206d61696c00206572617365642f7365636f6e6400cf18867251edfa000000cf18867251edfa00000101cf332234103ed94aefc41069eed24a53e01483c72b2c9fe40dfe6400cf0000000df8475800cf1886725fe6415800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (24, NULL, 1767225600000000000, 3594533026, '\xce4dbe0f853b9535814c4b1c486bdf53', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a965786861757374656403cf18867251edfa0000cf18867251edfa000000a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (25, NULL, 1767225600000000000, 2367467376, '\x907ee9f82a00efa89c97419653ab9e7a', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22657868617573746564222c2271756f7465225d', '\x9503c41e02206f72646572001080010120657868617573746564002071756f746500cf18867251edfa0000c40139c4102859676ff5997ee9f07818dfe12cdee4');
INSERT INTO old_jobs.log VALUES (26, NULL, 1767225600000000000, 3141425358, '\x8cc90dee0b600c87b9d4e96904b64e31', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000003056f72646572a473746570c41e02206f72646572001080010120657868617573746564002071756f746500a571756f7465c2c0cf18867251edfa000000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (27, NULL, 1767225600000000000, 1374074154, '\x35cf826cc48a617b3e2f39a5c43708a2', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c226578686175737465642f6669727374225d', '\xdc00130201c41802206d61696c00206578686175737465642f666972737400cf18867251edfa000000cf18867251edfa00000101cf332234103ed94aefc4104e07b68ee0962beec0cc825246aba8e500cf0000000df8475800cf1886725fe6415800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (28, NULL, 1767225600000000000, 3310920492, '\xafbad8805d57c78b6c5c3a9fec004613', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000003056f72646572a6656666656374c41802206d61696c00206578686175737465642f666972737400a46d61696cc3c42c7b226d657373616765223a226578686175737465642f6669727374222c2274657874223a2268656c6c6f227dcf18867251edfa000000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (29, NULL, 1767225600000000000, 3212585770, '\x3fd4a2378c4435cc0368197cdb637ec3', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c226578686175737465642f6669727374225d', '\xdc00130202c41802206d61696c00206578686175737465642f666972737400cf18867251edfa00001bcf18867251edfa00000101cf332234103ed94aefc4104e07b68ee0962beec0cc825246aba8e500000001c411226578686175737465642f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (30, NULL, 1767225600000000000, 474593158, '\xeb5c66091704fd832d67c5f5163ac243', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c226578686175737465642f7365636f6e64225d', '\xdc00130201c41902206d61696c00206578686175737465642f7365636f6e6400cf18867251edfa000000cf18867251edfa00000101cf332234103ed94aefc410e64524a0d463ce8a31ee775b6196588100cf0000000df8475800cf1886725fe6415800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (31, NULL, 1767225600000000000, 80391935, '\x0b991e9431baad7926b4c0fbba19e89b', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000003056f72646572a6656666656374c41902206d61696c00206578686175737465642f7365636f6e6400a46d61696cc3c42d7b226d657373616765223a226578686175737465642f7365636f6e64222c2274657874223a2268656c6c6f227dcf18867251edfa000000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (32, NULL, 1767225600000000000, 892444335, '\xe257afae187a37cb9301a2d3bac946be', 'durability/effect', 'failed', NULL, '\x5b226d61696c222c226578686175737465642f7365636f6e64225d', '\xdc00130204c41902206d61696c00206578686175737465642f7365636f6e6400cf18867251edfa00001ecf18867251edfa00000101cf332234103ed94aefc410e64524a0d463ce8a31ee775b6196588100cf0000000df8475800cf1886725fe641580001c0ad6e6f742d706572666f726d6564bf436f6e6e656374696f6e526566757365644572726f723a2072656675736564cf18867251edfa0000c2');
INSERT INTO old_jobs.log VALUES (33, NULL, 1767225600000000000, 45855631, '\xe53241d47dc0072a50c99cae5d169af6', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a965786861757374656403cf18867251edfa0000cf18867251edfa000018a777616974696e67c40000000000cf188675981eb2a000a57265747279bf436f6e6e656374696f6e526566757365644572726f723a2072656675736564c0c41902206d61696c00206578686175737465642f7365636f6e6400c090c0c0');
INSERT INTO old_jobs.log VALUES (34, 4, 1767229200000000000, 3323970418, '\x6ca6eb953b233dc5c6019dc76a29b8db', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a963616e63656c6c6564a0cf188675981eb2a000c41006234c1cf33df85364aedb5de2e65dc2c40b2263616e63656c6c65642200c400');
INSERT INTO old_jobs.log VALUES (35, 5, 1767229200000000000, 2777068644, '\xde741af0f11f6ae15a8625626623694f', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a8736c656570696e67a0cf188675981eb2a000c41020c2ebf1c8eca28ca0ae6c262427a705c40a22736c656570696e672200c400');
INSERT INTO old_jobs.log VALUES (36, 6, 1767229200000000000, 1471615711, '\xc2a19d3f4febc9a32d77cea55b42742d', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a9657870656374696e67a0cf188675981eb2a000c410e986bcb2d04864921dcfceaad9367feec40b22657870656374696e672200c400');
INSERT INTO old_jobs.log VALUES (37, 7, 1767229200000000000, 2875249272, '\x977bcd06704af7ae52300bc296747b2b', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a8617070726f766564a0cf188675981eb2a000c41070ab47ec8fbd75027e36d5fae28639b5c40a22617070726f7665642200c400');
INSERT INTO old_jobs.log VALUES (38, 8, 1767229200000000000, 4163571134, '\x073df5d14ac5843674530aabb4bd1ea5', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a765787069726564a0cf188675981eb2a000c4101dabed06d716e646e62a51ab3836212ac40922657870697265642200c400');
INSERT INTO old_jobs.log VALUES (39, 9, 1767229200000000000, 224283469, '\xbae58b500abdf1f8c5ff6ae889f356f7', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a772656675736564a0cf188675981eb2a000c410e953ee97626b8f0f05a302111063be70c40922726566757365642200c400');
INSERT INTO old_jobs.log VALUES (40, 1, 1767229200000000000, 2527687860, '\xcdce4a8a29fdb3cdb62ab2f52025181b', 'operation', NULL, '\x6e6f74696669636174696f6e73', NULL, '\x9a01ad6e6f74696669636174696f6e7301a9676174686572696e67a0cf188675981eb2a000c4101f89b954204ae793638c5784120347f2c40b22676174686572696e672200c400');
INSERT INTO old_jobs.log VALUES (41, 1, 1767229200000000000, 3475320984, '\x094f69255799a073f15d712332458a1c', 'operation', NULL, '\x736869706d656e7473', NULL, '\x9a01a9736869706d656e747301ad66697273742d696e2d6c696e65a0cf188675981eb2a000c41091dfa6a75e3d336ddbfcdc6078c8604dc40f2266697273742d696e2d6c696e652200c400');
INSERT INTO old_jobs.log VALUES (42, 2, 1767229200000000000, 420879433, '\x52fdb41ad9f61fdef419e39c695c61b7', 'operation', NULL, '\x736869706d656e7473', NULL, '\x9a01a9736869706d656e747301ae7365636f6e642d696e2d6c696e65a0cf188675981eb2a000c410298cec3f5ccc4348205fdf5764b62c3dc410227365636f6e642d696e2d6c696e652200c400');
INSERT INTO old_jobs.log VALUES (43, 10, 1767229200000000000, 3530896476, '\xa85799a584ab3bc002c5e5dedf4c4985', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a9756e6365727461696ea0cf188675981eb2a000c41006f0ce347185bdee8b5081b9f3d31f26c40b22756e6365727461696e2200c400');
INSERT INTO old_jobs.log VALUES (44, 11, 1767229200000000000, 699707226, '\xe23bc2a948473f177143fed21abdc4de', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a86465636c696e6564a0cf188675981eb2a000c410b10ff80c0d7a9025a65ceb4f19ab94e4c40a226465636c696e65642200c400');
INSERT INTO old_jobs.log VALUES (45, 12, 1767229200000000000, 407367129, '\x61d69ba6e5d1060c0f56303759b401a8', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301ab636f6e666c696374696e67a0cf188675981eb2a000c41097714b791d9c94f656f7e9cdeec6138dc40d22636f6e666c696374696e672200c400');
INSERT INTO old_jobs.log VALUES (46, 13, 1767229200000000000, 255041818, '\x82dbe22d55d8584a9e719610b72abb6d', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a76368616e676564a0cf188675981eb2a000c4109abf9994927acc503ec87e4433239aeec409226368616e6765642200c400');
INSERT INTO old_jobs.log VALUES (47, 14, 1767229200000000000, 993025807, '\x2d2a2225100f8375215c49b6f48fab19', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a7696e76616c6964a0cf188675981eb2a000c410e0dfccb28353915158fb3a4d049ef76ac4127b226e6f74223a226120737472696e67227d00c400');
INSERT INTO old_jobs.log VALUES (48, NULL, 1767229200000000000, 4172030322, '\x53ed9261c8e50d3df057684191073694', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a965786861757374656403cf18867251edfa0000cf188675981eb2a00021a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (49, NULL, 1767229200000000000, 2740625917, '\xd31e53721aa36e3cf7b30f1581050bae', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c226578686175737465642f7365636f6e64225d', '\xdc00130201c41902206d61696c00206578686175737465642f7365636f6e6400cf188675981eb2a00020cf18867251edfa00000201cf332234103ed94aefc410e64524a0d463ce8a31ee775b6196588100cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (50, NULL, 1767229200000000000, 3514867600, '\xad728108c0aea2beeb9050e18be3ba38', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000003056f72646572a6656666656374c41902206d61696c00206578686175737465642f7365636f6e6400a46d61696cc3c42d7b226d657373616765223a226578686175737465642f7365636f6e64222c2274657874223a2268656c6c6f227dcf188675981eb2a0001f000200c0c0c0c200');
INSERT INTO old_jobs.log VALUES (51, NULL, 1767229200000000000, 3112738236, '\x2151c69de06dbb1f26786c2581f4448d', 'durability/effect', 'failed', NULL, '\x5b226d61696c222c226578686175737465642f7365636f6e64225d', '\xdc00130204c41902206d61696c00206578686175737465642f7365636f6e6400cf188675981eb2a00031cf18867251edfa00000201cf332234103ed94aefc410e64524a0d463ce8a31ee775b6196588100cf0000000df8475800cf188675a616f9f80001c0ad6e6f742d706572666f726d6564bf436f6e6e656374696f6e526566757365644572726f723a2072656675736564cf188675981eb2a000c2');
INSERT INTO old_jobs.log VALUES (52, NULL, 1767229200000000000, 1019573198, '\x19d30f7e306fb8307fb632aaff840698', 'durability/park', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a965786861757374656403cf18867251edfa0000cf188675981eb2a00030a67061726b6564c40000000000c0b1726574726965732d657868617573746564bf436f6e6e656374696f6e526566757365644572726f723a2072656675736564c0c41902206d61696c00206578686175737465642f7365636f6e6400c090c0c0');
INSERT INTO old_jobs.log VALUES (53, NULL, 1767229200000000000, 843325767, '\x5baa855db5d0b130902af93a522f5e7c', 'durability/job', NULL, NULL, NULL, '\xdc001807a66e6f74696679ad6e6f74696669636174696f6e7301a9676174686572696e6728cf188675981eb2a000cf188675981eb2a00000a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (54, NULL, 1767229200000000000, 200826569, '\xc6d330f4d906f8d619ee5031dbb7b661', 'durability/effect', 'intent', NULL, '\x5b2270757368222c22676174686572696e672f30225d', '\xdc00130201c4140220707573680020676174686572696e672f3000cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc410154094c6d9985cc4dab454f8ab25afaa00cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (55, NULL, 1767229200000000000, 622354647, '\xd29d2e6dfa904a5b6802d48b59c0f5f3', 'durability/call', NULL, NULL, NULL, '\xdc001108c40f0000000000000028066e6f74696679a6656666656374c4140220707573680020676174686572696e672f3000a470757368c3c4197b226d657373616765223a22676174686572696e672f30227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (56, NULL, 1767229200000000000, 4847523, '\x47a8685098c11d0f35073b51175b5346', 'durability/effect', 'accepted', NULL, '\x5b2270757368222c22676174686572696e672f30225d', '\xdc00130202c4140220707573680020676174686572696e672f3000cf188675981eb2a00036cf188675981eb2a0000101cf332234103ed94aefc410154094c6d9985cc4dab454f8ab25afaa00000001c40d22676174686572696e672f3022c0c000c2');
INSERT INTO old_jobs.log VALUES (57, NULL, 1767229200000000000, 4200205334, '\xedbad9a97c4e1fd14c1b30abb7b4afbd', 'durability/effect', 'intent', NULL, '\x5b2270757368222c22676174686572696e672f32225d', '\xdc00130201c4140220707573680020676174686572696e672f3200cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc410e9e47e67d9281dcae603442ec27400ae00cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (58, NULL, 1767229200000000000, 1013776680, '\x59971b7784f73adfe5501255a8b77248', 'durability/call', NULL, NULL, NULL, '\xdc001108c40f0000000000000028066e6f74696679a6656666656374c4140220707573680020676174686572696e672f3200a470757368c3c4197b226d657373616765223a22676174686572696e672f32227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (59, NULL, 1767229200000000000, 2124791561, '\xf1a5f59d89f596bd1a63632f58acedae', 'durability/effect', 'intent', NULL, '\x5b2270757368222c22676174686572696e672f31225d', '\xdc00130201c4140220707573680020676174686572696e672f3100cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc4102ef9d24fbf01b4d9c445d53f41af2fbd00cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (60, NULL, 1767229200000000000, 3290059528, '\x41f2d2042b3502e44d9c54af24a6dc6e', 'durability/call', NULL, NULL, NULL, '\xdc001108c40f0000000000000028066e6f74696679a6656666656374c4140220707573680020676174686572696e672f3100a470757368c3c4197b226d657373616765223a22676174686572696e672f31227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (61, NULL, 1767229200000000000, 628402813, '\x6aed279e3d39e36bf8e94823348c7dc5', 'durability/effect', 'accepted', NULL, '\x5b2270757368222c22676174686572696e672f32225d', '\xdc00130202c4140220707573680020676174686572696e672f3200cf188675981eb2a00039cf188675981eb2a0000101cf332234103ed94aefc410e9e47e67d9281dcae603442ec27400ae00000001c40d22676174686572696e672f3222c0c000c2');
INSERT INTO old_jobs.log VALUES (62, NULL, 1767229200000000000, 3793579481, '\x6b64dd10e0f0c40773030d8a1d7ee8c0', 'durability/effect', 'accepted', NULL, '\x5b2270757368222c22676174686572696e672f31225d', '\xdc00130202c4140220707573680020676174686572696e672f3100cf188675981eb2a0003bcf188675981eb2a0000101cf332234103ed94aefc4102ef9d24fbf01b4d9c445d53f41af2fbd00000001c40d22676174686572696e672f3122c0c000c2');
INSERT INTO old_jobs.log VALUES (63, NULL, 1767229200000000000, 3678983193, '\x41bb1a86e2b6f342e55209570a504f56', 'durability/call', NULL, NULL, NULL, '\xdc001108c40f0000000000000028066e6f74696679a477616974c404016e6170a36e6170c2c0cf188675981eb2a00000000000cf188678de4f6b4000c0c0c200');
INSERT INTO old_jobs.log VALUES (64, NULL, 1767229200000000000, 1419157407, '\xcb5e95ec112ce700b89eb95ce17269dc', 'durability/job', NULL, NULL, NULL, '\xdc001807a66e6f74696679ad6e6f74696669636174696f6e7301a9676174686572696e6728cf188675981eb2a000cf188675981eb2a00035a777616974696e67c40000000000cf188678de4f6b4000a5736c656570c0c0c0a36e617090c0c0');
INSERT INTO old_jobs.log VALUES (65, NULL, 1767229200000000000, 1982362510, '\x5ffacc2e5a82176b4ad57e35c5347567', 'durability/job', NULL, NULL, NULL, '\xdc001807a473686970a9736869706d656e747301ad66697273742d696e2d6c696e6529cf188675981eb2a000cf188675981eb2a00000a772756e6e696e67c4101027902d94ff973dc2b395509ebcb5fe000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (66, NULL, 1767229200000000000, 784488471, '\x986541f702546eaefb4acedf9e8731e4', 'durability/job', NULL, NULL, NULL, '\xdc001807a473686970a9736869706d656e747301ae7365636f6e642d696e2d6c696e652acf188675981eb2a000cf188675981eb2a00000a770656e64696e67c4101027902d94ff973dc2b395509ebcb5fe00000000c0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (67, NULL, 1767229200000000000, 340477648, '\xc2213e253e444e849d1dd696df98ff3f', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c2266697273742d696e2d6c696e652f6669727374225d', '\xdc00130201c41c02206d61696c002066697273742d696e2d6c696e652f666972737400cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc4107a0b863f76d2ffdaddad07c04f1362df00cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (68, NULL, 1767229200000000000, 1781148165, '\x3729ae76b85d8e82a7ef454c074acd77', 'durability/call', NULL, NULL, NULL, '\xdc001108c40d00000000000000290473686970a6656666656374c41c02206d61696c002066697273742d696e2d6c696e652f666972737400a46d61696cc3c4307b226d657373616765223a2266697273742d696e2d6c696e652f6669727374222c2274657874223a2268656c6c6f227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (69, NULL, 1767229200000000000, 1608372773, '\x975b4e5053f0ae643ace1014ba2451a0', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c2266697273742d696e2d6c696e652f6669727374225d', '\xdc00130202c41c02206d61696c002066697273742d696e2d6c696e652f666972737400cf188675981eb2a00043cf188675981eb2a0000101cf332234103ed94aefc4107a0b863f76d2ffdaddad07c04f1362df00000001c4152266697273742d696e2d6c696e652f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (70, NULL, 1767229200000000000, 1297538487, '\xf87be339cab6992a6f90e2cd6e946594', 'durability/call', NULL, NULL, NULL, '\xdc001108c40d00000000000000290473686970a477616974c404016e6170a36e6170c2c0cf188675981eb2a00000000000cf188678de4f6b4000c0c0c200');
INSERT INTO old_jobs.log VALUES (71, NULL, 1767229200000000000, 1613727548, '\xdc34d9684c37f5581dd3cf71d7da3024', 'durability/job', NULL, NULL, NULL, '\xdc001807a473686970a9736869706d656e747301ad66697273742d696e2d6c696e6529cf188675981eb2a000cf188675981eb2a00041a777616974696e67c4101027902d94ff973dc2b395509ebcb5fe00000000cf188678de4f6b4000a5736c656570c0c0c0a36e617090c0c0');
INSERT INTO old_jobs.log VALUES (72, NULL, 1767229200000000000, 1281143773, '\xa0227e597bb08666e26f0643c9126290', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a963616e63656c6c656422cf188675981eb2a000cf188675981eb2a00000a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (73, NULL, 1767229200000000000, 3874581282, '\x52d0c9ad3c19d156b7ed4f7addef84b4', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c2263616e63656c6c6564222c2271756f7465225d', '\x9503c41e02206f7264657200108001012063616e63656c6c6564002071756f746500cf188675981eb2a000c40139c41020c1f3547ad2fdb56ea1f51ec3efa8c2');
INSERT INTO old_jobs.log VALUES (74, NULL, 1767229200000000000, 1907090172, '\xa54eca4d226037b91c7670e24c4fa04c', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000022056f72646572a473746570c41e02206f7264657200108001012063616e63656c6c6564002071756f746500a571756f7465c2c0cf188675981eb2a00000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (75, NULL, 1767229200000000000, 3953112012, '\xcbad37c26c4949579142bbd283b6a50f', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c2263616e63656c6c65642f6669727374225d', '\xdc00130201c41802206d61696c002063616e63656c6c65642f666972737400cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc410af7307dfb25c56d15a967d96f23cbd2200cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (76, NULL, 1767229200000000000, 2977577817, '\xee11f53ff33d763b0ea92f984f8c96df', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000022056f72646572a6656666656374c41802206d61696c002063616e63656c6c65642f666972737400a46d61696cc3c42c7b226d657373616765223a2263616e63656c6c65642f6669727374222c2274657874223a2268656c6c6f227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (77, NULL, 1767229200000000000, 370828813, '\xc463d0ae41c136d2ea51de0256936bca', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c2263616e63656c6c65642f6669727374225d', '\xdc00130202c41802206d61696c002063616e63656c6c65642f666972737400cf188675981eb2a0004bcf188675981eb2a0000101cf332234103ed94aefc410af7307dfb25c56d15a967d96f23cbd2200000001c4112263616e63656c6c65642f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (78, NULL, 1767229200000000000, 2225344099, '\x99153a7b2349a718fecf35419896d0d0', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000022056f72646572a477616974c404016e6170a36e6170c2c0cf188675981eb2a00000000000cf188678de4f6b4000c0c0c200');
INSERT INTO old_jobs.log VALUES (79, NULL, 1767229200000000000, 2641813429, '\xaf3c9288a93a60a81ae7fbe44684f1a9', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a963616e63656c6c656422cf188675981eb2a000cf188675981eb2a00048a777616974696e67c40000000000cf188678de4f6b4000a5736c656570c0c0c0a36e617090c0c0');
INSERT INTO old_jobs.log VALUES (80, NULL, 1767229200000000000, 3302542329, '\xec5f8bb0fcd2ff2029f28f02e5ff98e5', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a8736c656570696e6723cf188675981eb2a000cf188675981eb2a00000a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (81, NULL, 1767229200000000000, 4286971826, '\xfbbedfa3f3641a8be7f75c015a066459', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22736c656570696e67222c2271756f7465225d', '\x9503c41d02206f72646572001080010120736c656570696e67002071756f746500cf188675981eb2a000c40138c41017db61fcfdce75c9ad4d0182b87bda0a');
INSERT INTO old_jobs.log VALUES (82, NULL, 1767229200000000000, 3915610492, '\xbab73fe0a9220f6810129f6e14ae322d', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000023056f72646572a473746570c41d02206f72646572001080010120736c656570696e67002071756f746500a571756f7465c2c0cf188675981eb2a00000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (83, NULL, 1767229200000000000, 2803861882, '\xdc63bb89b157c1451908b23f636ea42f', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c22736c656570696e672f6669727374225d', '\xdc00130201c41702206d61696c0020736c656570696e672f666972737400cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc410616eb428a718f2a2e370161fad6c9e7500cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (84, NULL, 1767229200000000000, 2410450033, '\xfa1f59af641cf4fa60bb7f200a1d14ce', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000023056f72646572a6656666656374c41702206d61696c0020736c656570696e672f666972737400a46d61696cc3c42b7b226d657373616765223a22736c656570696e672f6669727374222c2274657874223a2268656c6c6f227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (85, NULL, 1767229200000000000, 1938632723, '\x12da365e86009e472c1dd753ac8b2c05', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c22736c656570696e672f6669727374225d', '\xdc00130202c41702206d61696c0020736c656570696e672f666972737400cf188675981eb2a00053cf188675981eb2a0000101cf332234103ed94aefc410616eb428a718f2a2e370161fad6c9e7500000001c41022736c656570696e672f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (86, NULL, 1767229200000000000, 9770898, '\x9c0d24c2eb311fffa6265c8df85d7271', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000023056f72646572a477616974c404016e6170a36e6170c2c0cf188675981eb2a00000000000cf188678de4f6b4000c0c0c200');
INSERT INTO old_jobs.log VALUES (87, NULL, 1767229200000000000, 3052274377, '\x19c7c976e7817f574328a843f683d70a', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a8736c656570696e6723cf188675981eb2a000cf188675981eb2a00050a777616974696e67c40000000000cf188678de4f6b4000a5736c656570c0c0c0a36e617090c0c0');
INSERT INTO old_jobs.log VALUES (88, NULL, 1767229200000000000, 922358629, '\x411111edbc9ecafb5ecd0da83052f315', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a9657870656374696e6724cf188675981eb2a000cf188675981eb2a00000a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (89, NULL, 1767229200000000000, 975685418, '\x93e9541adb225daf7f1b6c9b64843993', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22657870656374696e67222c2271756f7465225d', '\x9503c41e02206f72646572001080010120657870656374696e67002071756f746500cf188675981eb2a000c40139c410d14b7b48715436c47ddfdafb838decf3');
INSERT INTO old_jobs.log VALUES (90, NULL, 1767229200000000000, 3216356239, '\x5a2e14eab92d32e53971b74a1b60a4bf', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000024056f72646572a473746570c41e02206f72646572001080010120657870656374696e67002071756f746500a571756f7465c2c0cf188675981eb2a00000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (91, NULL, 1767229200000000000, 2377181893, '\x43093303bbdfe62c59e459be97dd9452', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c22657870656374696e672f6669727374225d', '\xdc00130201c41802206d61696c0020657870656374696e672f666972737400cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc410e469b64fc6efe63de5fc7b8d389f2ef100cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (92, NULL, 1767229200000000000, 819428387, '\xf5c7397aa0f18f63eb78ec930394fdf4', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000024056f72646572a6656666656374c41802206d61696c0020657870656374696e672f666972737400a46d61696cc3c42c7b226d657373616765223a22657870656374696e672f6669727374222c2274657874223a2268656c6c6f227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (93, NULL, 1767229200000000000, 2244308420, '\x768a22a2c59ce9fae11a4aed549c2338', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c22657870656374696e672f6669727374225d', '\xdc00130202c41802206d61696c0020657870656374696e672f666972737400cf188675981eb2a0005bcf188675981eb2a0000101cf332234103ed94aefc410e469b64fc6efe63de5fc7b8d389f2ef100000001c41122657870656374696e672f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (94, NULL, 1767229200000000000, 2013830875, '\xb62397431d9d72ccaf1ea7a1b7956289', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000024056f72646572a477616974c40901617070726f76616ca8617070726f76616cc2c0cf188675981eb2a00000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (95, NULL, 1767229200000000000, 2617247647, '\x7eb02cac25ae46e824abc9837dc6b389', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a9657870656374696e6724cf188675981eb2a000cf188675981eb2a00058a777616974696e67c40000000000c0a56576656e74c0c0c0a8617070726f76616c90c0c0');
INSERT INTO old_jobs.log VALUES (96, NULL, 1767229200000000000, 578590232, '\xc0a6d45b2f4d8b323bc046a5fd1087e9', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a8617070726f76656425cf188675981eb2a000cf188675981eb2a00000a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (97, NULL, 1767229200000000000, 3893874758, '\xe557bdca57f92c7c30a80f745537309a', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22617070726f766564222c2271756f7465225d', '\x9503c41d02206f72646572001080010120617070726f766564002071756f746500cf188675981eb2a000c40138c410bb481c2b0d66e7282b3b7043ea41f886');
INSERT INTO old_jobs.log VALUES (98, NULL, 1767229200000000000, 436479802, '\xd829a6635263418eeaa78af77b4fefde', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000025056f72646572a473746570c41d02206f72646572001080010120617070726f766564002071756f746500a571756f7465c2c0cf188675981eb2a00000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (99, NULL, 1767229200000000000, 780373024, '\x2696dcf1363a514d48e6240c41976830', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c22617070726f7665642f6669727374225d', '\xdc00130201c41702206d61696c0020617070726f7665642f666972737400cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc4105671ea6900fcff7b480a11ce7cf2777900cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (100, NULL, 1767229200000000000, 3485744388, '\x65c23a3ca557c292b6218b011e23e294', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000025056f72646572a6656666656374c41702206d61696c0020617070726f7665642f666972737400a46d61696cc3c42b7b226d657373616765223a22617070726f7665642f6669727374222c2274657874223a2268656c6c6f227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (101, NULL, 1767229200000000000, 1090782051, '\x526556ff69f11d08a2502a3222743f36', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c22617070726f7665642f6669727374225d', '\xdc00130202c41702206d61696c0020617070726f7665642f666972737400cf188675981eb2a00063cf188675981eb2a0000101cf332234103ed94aefc4105671ea6900fcff7b480a11ce7cf2777900000001c41022617070726f7665642f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (102, NULL, 1767229200000000000, 298083030, '\xe0045640e8ba69cefb8196b43893ea89', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000025056f72646572a477616974c40901617070726f76616ca8617070726f76616cc2c0cf188675981eb2a00000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (103, NULL, 1767229200000000000, 4130446646, '\x9d2321a0c9ceab4d14d5353e847625a2', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a8617070726f76656425cf188675981eb2a000cf188675981eb2a00060a777616974696e67c40000000000c0a56576656e74c0c0c0a8617070726f76616c90c0c0');
INSERT INTO old_jobs.log VALUES (104, NULL, 1767229200000000000, 1629833093, '\xb3a2ee8f1bb9f8eb5d98d4adc711c1b7', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a76578706972656426cf188675981eb2a000cf188675981eb2a00000a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (105, NULL, 1767229200000000000, 622733179, '\xfd6afc899aad0b5335b4014c8e2c4411', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c2265787069726564222c2271756f7465225d', '\x9503c41c02206f7264657200108001012065787069726564002071756f746500cf188675981eb2a000c40137c4103b565b3a2aa927580dd68a0a10d33182');
INSERT INTO old_jobs.log VALUES (106, NULL, 1767229200000000000, 3194188264, '\xa36171b299e5aee71c39e120256d26bc', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000026056f72646572a473746570c41c02206f7264657200108001012065787069726564002071756f746500a571756f7465c2c0cf188675981eb2a00000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (107, NULL, 1767229200000000000, 2656059377, '\x83d03fffe339a14ffb41faf95680e8fc', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c22657870697265642f6669727374225d', '\xdc00130201c41602206d61696c0020657870697265642f666972737400cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc41095fe88e87e4798f6ae14370a4412680500cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (108, NULL, 1767229200000000000, 729620698, '\x4c0befe1cbf39c627d6fdaa770dba249', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000026056f72646572a6656666656374c41602206d61696c0020657870697265642f666972737400a46d61696cc3c42a7b226d657373616765223a22657870697265642f6669727374222c2274657874223a2268656c6c6f227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (109, NULL, 1767229200000000000, 1776361028, '\x1ba731d4507236e8c4c08ae0b59f8e08', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c22657870697265642f6669727374225d', '\xdc00130202c41602206d61696c0020657870697265642f666972737400cf188675981eb2a0006bcf188675981eb2a0000101cf332234103ed94aefc41095fe88e87e4798f6ae14370a4412680500000001c40f22657870697265642f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (110, NULL, 1767229200000000000, 2669260353, '\x4f29f310bbaab19bcf9eb471447a37fe', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000026056f72646572a477616974c40901617070726f76616ca8617070726f76616cc2c0cf188675981eb2a00000000000cf1886759a72be8400c0c0c200');
INSERT INTO old_jobs.log VALUES (111, NULL, 1767229200000000000, 1652155026, '\xe4a26fbab9be26c3b6a327f8df0503f2', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a76578706972656426cf188675981eb2a000cf188675981eb2a00068a777616974696e67c40000000000cf1886759a72be8400a56576656e74c0c0c0a8617070726f76616c90c0c0');
INSERT INTO old_jobs.log VALUES (112, NULL, 1767229200000000000, 1574161402, '\x2e694b85529bd3eea86637b580bb4e9c', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a77265667573656427cf188675981eb2a000cf188675981eb2a00000a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (113, NULL, 1767229200000000000, 212230311, '\xf62d584703b719f9a8d9506d6bad38f1', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c2272656675736564222c2271756f7465225d', '\x9503c41c02206f7264657200108001012072656675736564002071756f746500cf188675981eb2a000c40137c4102543482d46349cbcfbb2fe8bf65e5e92');
INSERT INTO old_jobs.log VALUES (114, NULL, 1767229200000000000, 325650657, '\x4fc3cdd93944baccf3ae31c81d6321fb', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000027056f72646572a473746570c41c02206f7264657200108001012072656675736564002071756f746500a571756f7465c2c0cf188675981eb2a00000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (115, NULL, 1767229200000000000, 472892579, '\x820125bdcded14680b219fa0f94fb7f5', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c22726566757365642f6669727374225d', '\xdc00130201c41602206d61696c0020726566757365642f666972737400cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc41042932121f7585e2a5468e7dedf02d7bb00cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (116, NULL, 1767229200000000000, 1708513739, '\x084b596261deb7e8a0f5a32b2b2a0b4e', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000027056f72646572a6656666656374c41602206d61696c0020726566757365642f666972737400a46d61696cc3c42a7b226d657373616765223a22726566757365642f6669727374222c2274657874223a2268656c6c6f227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (117, NULL, 1767229200000000000, 875725969, '\xd39db5d7b053dbf96d30bba02ce4d521', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c22726566757365642f6669727374225d', '\xdc00130202c41602206d61696c0020726566757365642f666972737400cf188675981eb2a00073cf188675981eb2a0000101cf332234103ed94aefc41042932121f7585e2a5468e7dedf02d7bb00000001c40f22726566757365642f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (118, NULL, 1767229200000000000, 814756352, '\x499b1ee59cd9e9437a89a97e80e854f1', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c22726566757365642f7365636f6e64225d', '\xdc00130201c41702206d61696c0020726566757365642f7365636f6e6400cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc4107113af700bbd58647a8b6b80f5bcc29b00cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (119, NULL, 1767229200000000000, 331417926, '\x055a0bd777a15a0d0d5cadfee13d2d06', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000027056f72646572a6656666656374c41702206d61696c0020726566757365642f7365636f6e6400a46d61696cc3c42b7b226d657373616765223a22726566757365642f7365636f6e64222c2274657874223a2268656c6c6f227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (120, NULL, 1767229200000000000, 601598388, '\x641b8273fe704deceb358fe306d09fc6', 'durability/effect', 'failed', NULL, '\x5b226d61696c222c22726566757365642f7365636f6e64225d', '\xdc00130204c41702206d61696c0020726566757365642f7365636f6e6400cf188675981eb2a00076cf188675981eb2a0000101cf332234103ed94aefc4107113af700bbd58647a8b6b80f5bcc29b00cf0000000df8475800cf188675a616f9f80001c0ad6e6f742d706572666f726d6564bf436f6e6e656374696f6e526566757365644572726f723a2072656675736564cf188675981eb2a000c2');
INSERT INTO old_jobs.log VALUES (121, NULL, 1767229200000000000, 1708257835, '\xc10891698b31babfdbac274e40eaafd8', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a77265667573656427cf188675981eb2a000cf188675981eb2a00070a777616974696e67c40000000000cf188678de4f6b4000a57265747279bf436f6e6e656374696f6e526566757365644572726f723a2072656675736564c0c41702206d61696c0020726566757365642f7365636f6e6400c090c0c0');
INSERT INTO old_jobs.log VALUES (122, NULL, 1767229200000000000, 3618133183, '\x29f55467bfd8b3cb0785331d0b304425', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a9756e6365727461696e2bcf188675981eb2a000cf188675981eb2a00000a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (123, NULL, 1767229200000000000, 4117807307, '\x80b46ea9142daa1d6c2ec6affb1cfd37', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22756e6365727461696e222c2271756f7465225d', '\x9503c41e02206f72646572001080010120756e6365727461696e002071756f746500cf188675981eb2a000c40139c410c285cd3a52cdc7047296728454440b4c');
INSERT INTO old_jobs.log VALUES (124, NULL, 1767229200000000000, 3292971813, '\xf59a7d77e806c4652990aa0d4fea9611', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e000000000000002b056f72646572a473746570c41e02206f72646572001080010120756e6365727461696e002071756f746500a571756f7465c2c0cf188675981eb2a00000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (125, NULL, 1767229200000000000, 268694429, '\xb3ef922c8933a3f5a706992a5a7e28d6', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c22756e6365727461696e2f6669727374225d', '\xdc00130201c41802206d61696c0020756e6365727461696e2f666972737400cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc4108d16ad4bc6c3b84a5156688238ac5ed600cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (126, NULL, 1767229200000000000, 2089778548, '\x3f5eac775449ef4152eae55918bd4b1e', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e000000000000002b056f72646572a6656666656374c41802206d61696c0020756e6365727461696e2f666972737400a46d61696cc3c42c7b226d657373616765223a22756e6365727461696e2f6669727374222c2274657874223a2268656c6c6f227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (127, NULL, 1767229200000000000, 1174436018, '\xa35b35dc622935647aefb613f5cbaaf4', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c22756e6365727461696e2f6669727374225d', '\xdc00130202c41802206d61696c0020756e6365727461696e2f666972737400cf188675981eb2a0007dcf188675981eb2a0000101cf332234103ed94aefc4108d16ad4bc6c3b84a5156688238ac5ed600000001c41122756e6365727461696e2f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (128, NULL, 1767229200000000000, 1962662671, '\xa513f0161ff298df05e788543a21770e', 'durability/effect', 'intent', NULL, '\x5b2263616c6c222c22756e6365727461696e2f63616c6c225d', '\xdc00130201c417022063616c6c0020756e6365727461696e2f63616c6c00cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc41042674171145e58c7819ad104e39f75db00cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (129, NULL, 1767229200000000000, 1521706019, '\x11deaea76481ca6a235c3d5b0d8d89fc', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e000000000000002b056f72646572a6656666656374c417022063616c6c0020756e6365727461696e2f63616c6c00a463616c6cc3c41c7b226d657373616765223a22756e6365727461696e2f63616c6c227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (130, NULL, 1767229200000000000, 2569364935, '\x2fc457d584775deb2baf0aeda2199ea2', 'durability/effect', 'released', NULL, '\x5b2263616c6c222c22756e6365727461696e2f63616c6c225d', '\xdc00130205c417022063616c6c0020756e6365727461696e2f63616c6c00cf188675981eb2a000cc80cf188675981eb2a0000101cf332234103ed94aefc41042674171145e58c7819ad104e39f75db00cf0000000df8475800cf188675a616f9f800c0c0aa72756e2d6661696c6564b754696d656f75744572726f723a206e6f20616e73776572cf188675981eb2a000c2');
INSERT INTO old_jobs.log VALUES (131, NULL, 1767229200000000000, 4241217080, '\xd328ed4a044be3d5172a45539aca2b5c', 'durability/effect', 'uncertain', NULL, '\x5b2263616c6c222c22756e6365727461696e2f63616c6c225d', '\xdc00130203c417022063616c6c0020756e6365727461696e2f63616c6c00cf188675981eb2a000cc82cf188675981eb2a0000101cf332234103ed94aefc41042674171145e58c7819ad104e39f75db00000002c0c0b754696d656f75744572726f723a206e6f20616e7377657200c2');
INSERT INTO old_jobs.log VALUES (132, NULL, 1767229200000000000, 473422381, '\xe5a880537cb58057050a8218603a1400', 'durability/park', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a9756e6365727461696e2bcf188675981eb2a000cf188675981eb2a0007aa67061726b6564c40000000000c0a9756e6365727461696ed9f6456666656374556e6365727461696e4572726f723a2065666665637420282763616c6c272c2027756e6365727461696e2f63616c6c272920697320756e6365727461696e2061667465722054696d656f75744572726f723a206e6f20616e737765723a2074686520656666656374206d6179206f72206d6179206e6f7420686176652068617070656e656420616e642077696c6c206e6f742062652072657065617465643b20636865636b2074686520726563697069656e742773207265636f7264732c207468656e2063616c6c207265736f6c766528292077697468204163636570746564206f72204e6f74506572666f726d6564c0c417022063616c6c0020756e6365727461696e2f63616c6c00c090c0c0');
INSERT INTO old_jobs.log VALUES (133, NULL, 1767229200000000000, 3579498092, '\xaef0d18e507f251f5a0cde1d780c7965', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a86465636c696e65642ccf188675981eb2a000cf188675981eb2a00000a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (134, NULL, 1767229200000000000, 4135493462, '\xa5dcf6fc02dc9855087ed58a64870730', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c226465636c696e6564222c2271756f7465225d', '\x9503c41d02206f726465720010800101206465636c696e6564002071756f746500cf188675981eb2a000c40138c410c97f8cf403134a5ae6e316282db3fc32');
INSERT INTO old_jobs.log VALUES (135, NULL, 1767229200000000000, 2427607448, '\xb1ac14c64acf6984ef5917dc6ada7f35', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e000000000000002c056f72646572a473746570c41d02206f726465720010800101206465636c696e6564002071756f746500a571756f7465c2c0cf188675981eb2a00000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (136, NULL, 1767229200000000000, 828930390, '\x56da73b9250b7926e4c0ce834ccd11dc', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c226465636c696e65642f6669727374225d', '\xdc00130201c41702206d61696c00206465636c696e65642f666972737400cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc4109dfb18d2498b741659a3fba9dc496a9700cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (137, NULL, 1767229200000000000, 2084313482, '\x092499af97d1433a08b0f5ab0981daca', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e000000000000002c056f72646572a6656666656374c41702206d61696c00206465636c696e65642f666972737400a46d61696cc3c42b7b226d657373616765223a226465636c696e65642f6669727374222c2274657874223a2268656c6c6f227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (138, NULL, 1767229200000000000, 3914716071, '\xeffedbb9aa48b714978efd29148ce002', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c226465636c696e65642f6669727374225d', '\xdc00130202c41702206d61696c00206465636c696e65642f666972737400cf188675981eb2a000cc88cf188675981eb2a0000101cf332234103ed94aefc4109dfb18d2498b741659a3fba9dc496a9700000001c410226465636c696e65642f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (139, NULL, 1767229200000000000, 643338827, '\x6d93029d405d32c3cea6d55c1599ca4b', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c226465636c696e65642f7365636f6e64225d', '\xdc00130201c41802206d61696c00206465636c696e65642f7365636f6e6400cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc41009ed39b7413965c1957954ab9432600300cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (140, NULL, 1767229200000000000, 82068893, '\xafdf36cd3751da50e343af31288625b2', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e000000000000002c056f72646572a6656666656374c41802206d61696c00206465636c696e65642f7365636f6e6400a46d61696cc3c42c7b226d657373616765223a226465636c696e65642f7365636f6e64222c2274657874223a2268656c6c6f227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (141, NULL, 1767229200000000000, 1340104972, '\xd6bef9b3de9cf303e9cdf9d1b86192a0', 'durability/effect', 'failed', NULL, '\x5b226d61696c222c226465636c696e65642f7365636f6e64225d', '\xdc00130204c41802206d61696c00206465636c696e65642f7365636f6e6400cf188675981eb2a000cc8bcf188675981eb2a0000101cf332234103ed94aefc41009ed39b7413965c1957954ab9432600300cf0000000df8475800cf188675a616f9f80001c0a97065726d616e656e74b95065726d697373696f6e4572726f723a206465636c696e6564cf188675981eb2a000c2');
INSERT INTO old_jobs.log VALUES (142, NULL, 1767229200000000000, 767143508, '\x4465eb2c43a3c5491e54e98ac4fc4a83', 'durability/park', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a86465636c696e65642ccf188675981eb2a000cf188675981eb2a000cc85a67061726b6564c40000000000c0a66661696c6564d9904566666563744661696c65644572726f723a206566666563742028276d61696c272c20276465636c696e65642f7365636f6e642729206661696c6564207065726d616e656e746c793a205065726d697373696f6e4572726f723a206465636c696e65643b207265736f6c7665206974206173204e6f74506572666f726d656420746f20616c6c6f772061207265747279c0c41802206d61696c00206465636c696e65642f7365636f6e6400c090c0c0');
INSERT INTO old_jobs.log VALUES (143, NULL, 1767229200000000000, 1244290165, '\x5da621fa542a48e1c8b59b113f402aa8', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301ab636f6e666c696374696e672dcf188675981eb2a000cf188675981eb2a00000a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (144, NULL, 1767229200000000000, 2242879588, '\xd6ac568cb6bafd43f7d1190801ee3135', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22636f6e666c696374696e67222c2271756f7465225d', '\x9503c42002206f72646572001080010120636f6e666c696374696e67002071756f746500cf188675981eb2a000c4023131c410d2e3d285c1ef955c94225710757a7cde');
INSERT INTO old_jobs.log VALUES (145, NULL, 1767229200000000000, 3110169822, '\x495bfacececf17b2b3ad49dbe23bbdab', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e000000000000002d056f72646572a473746570c42002206f72646572001080010120636f6e666c696374696e67002071756f746500a571756f7465c2c0cf188675981eb2a00000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (146, NULL, 1767229200000000000, 573894192, '\x6bfc1d3f0c327666b098dacfa18c3ab3', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c22636f6e666c696374696e672f6669727374225d', '\xdc00130201c41a02206d61696c0020636f6e666c696374696e672f666972737400cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc410788f89f6b0b03acf02b87a3bf3834a5c00cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (147, NULL, 1767229200000000000, 2722184351, '\x147027ce4cc769afc78f2784bf3b57ab', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e000000000000002d056f72646572a6656666656374c41a02206d61696c0020636f6e666c696374696e672f666972737400a46d61696cc3c42e7b226d657373616765223a22636f6e666c696374696e672f6669727374222c2274657874223a2268656c6c6f227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (148, NULL, 1767229200000000000, 1488405873, '\xfa6909b94246e000aa94aee396b9e562', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c22636f6e666c696374696e672f6669727374225d', '\xdc00130202c41a02206d61696c0020636f6e666c696374696e672f666972737400cf188675981eb2a000cc92cf188675981eb2a0000101cf332234103ed94aefc410788f89f6b0b03acf02b87a3bf3834a5c00000001c41322636f6e666c696374696e672f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (149, NULL, 1767229200000000000, 2746712927, '\xaf9c1262fdb5a64aaef414ed957b2219', 'durability/park', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301ab636f6e666c696374696e672dcf188675981eb2a000cf188675981eb2a000cc8fa67061726b6564c40000000000c0a8636f6e666c696374d99d456666656374436f6e666c6963744572726f723a206566666563742028276d61696c272c2027636f6d706c657465642f666972737427293a2069742077617320737461727465642077697468206120646966666572656e7420726571756573743b2075736520616e6f74686572206b6579206f6e6c792069662074686973206973206d65616e7420746f2062652061207365636f6e6420656666656374c0c41802206d61696c0020636f6d706c657465642f666972737400c090c0c0');
INSERT INTO old_jobs.log VALUES (150, NULL, 1767229200000000000, 1586390762, '\x3bad1f1d1f8de6ba768897caa6033185', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a76368616e6765642ecf188675981eb2a000cf188675981eb2a00000a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (151, NULL, 1767229200000000000, 3771400125, '\xd41484cbc99ce9adc220edaa1533b9c6', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c226368616e676564222c2271756f7465225d', '\x9503c41c02206f726465720010800101206368616e676564002071756f746500cf188675981eb2a000c40137c410427a655735253e317f62cec996054074');
INSERT INTO old_jobs.log VALUES (152, NULL, 1767229200000000000, 798003727, '\x16fe1a3cc5613016b92911ce0124ef50', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e000000000000002e056f72646572a473746570c41c02206f726465720010800101206368616e676564002071756f746500a571756f7465c2c0cf188675981eb2a00000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (153, NULL, 1767229200000000000, 1363507946, '\x7b229808bfb8ad71cc48b272fe8cd56a', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c226368616e6765642f6669727374225d', '\xdc00130201c41602206d61696c00206368616e6765642f666972737400cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc410a890e36818470868ed03561fe22c371f00cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (154, NULL, 1767229200000000000, 830170565, '\x27b488138c99548d412599d4763e7a03', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e000000000000002e056f72646572a6656666656374c41602206d61696c00206368616e6765642f666972737400a46d61696cc3c42a7b226d657373616765223a226368616e6765642f6669727374222c2274657874223a2268656c6c6f227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (155, NULL, 1767229200000000000, 217567876, '\x30924530f2099c8ee083f37cb7c92254', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c226368616e6765642f6669727374225d', '\xdc00130202c41602206d61696c00206368616e6765642f666972737400cf188675981eb2a000cc99cf188675981eb2a0000101cf332234103ed94aefc410a890e36818470868ed03561fe22c371f00000001c40f226368616e6765642f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (156, NULL, 1767229200000000000, 1443775335, '\xbc0b6a9214e1917035876c49ba2b77db', 'durability/effect', 'intent', NULL, '\x5b226f72646572222c312c226368616e676564222c226c6162656c225d', '\xdc00130201c41c02206f726465720010800101206368616e67656400206c6162656c00cf188675981eb2a00000cf188675981eb2a0000101cf332234103ed94aefc410427a655735253e317f62cec99605407400cf0000000df8475800cf188675a616f9f800c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (157, NULL, 1767229200000000000, 2616915958, '\x06c1d3fe376867c56df1479b6de4f180', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e000000000000002e056f72646572a6656666656374c41c02206f726465720010800101206368616e67656400206c6162656c00a56c6162656cc2c4127b226e616d65223a226368616e676564227dcf188675981eb2a00000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (158, NULL, 1767229200000000000, 2738698172, '\x28b2cadaad2b8234de54bba3a9dbfa82', 'durability/effect', 'accepted', NULL, '\x5b226f72646572222c312c226368616e676564222c226c6162656c225d', '\xdc00130202c41c02206f726465720010800101206368616e67656400206c6162656c00cf188675981eb2a000cc9ccf188675981eb2a0000101cf332234103ed94aefc410427a655735253e317f62cec99605407400000001c40f226368616e6765642f6c6162656c22c0c000c2');
INSERT INTO old_jobs.log VALUES (159, NULL, 1767229200000000000, 1811559371, '\xce26f129e3b426ebf5b1483f9499b24b', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e000000000000002e056f72646572a477616974c409017072696e74696e67a87072696e74696e67c2c0cf188675981eb2a00000000000cf1886759a72be8400c0c0c200');
INSERT INTO old_jobs.log VALUES (160, NULL, 1767229200000000000, 4106586962, '\xf8fd761f3e2e242c923dc0ef1566c458', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a76368616e6765642ecf188675981eb2a000cf188675981eb2a000cc96a777616974696e67c40000000000cf1886759a72be8400a5736c656570c0c0c0a87072696e74696e6790c0c0');
INSERT INTO old_jobs.log VALUES (161, NULL, 1767229200000000000, 1899047004, '\x7b77e7ff6a112804e6eddd59a7c66caf', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a7696e76616c69642fcf188675981eb2a000cf188675981eb2a00000a772756e6e696e67c400000000cf332234103ed94aefc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (162, NULL, 1767229200000000000, 2796553096, '\xc783d52fbeaf177ec8db544b2b67ce9f', 'durability/park', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a7696e76616c69642fcf188675981eb2a000cf188675981eb2a000cca1a67061726b6564c40000000000c0b1696e76616c69642d6f7065726174696f6ed934547970654d69736d617463684572726f723a2045787065637465642060737472602c20676f7420606f626a656374602061742024c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (163, NULL, 1767229200000000000, 219938691, '\xe3d19ea9e7ee08e9dba67a475d1e4520', 'durability/event', NULL, NULL, NULL, '\x9709c40e0000000000000025056f72646572a8617070726f76616ccf188675981eb2a000c4052279657322c0c0');
INSERT INTO old_jobs.log VALUES (164, NULL, 1767229200000000000, 2091399125, '\xa0fbabc6b897265d686c1117154d48e8', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a8617070726f76656425cf188675981eb2a000cf188675981eb2a00067a770656e64696e67c4000000000000c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (165, NULL, 1767229200000000000, 2572116021, '\x538ff459192c9a38ca6366620479805e', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a963616e63656c6c656422cf188675981eb2a000cf188675981eb2a0004fa963616e63656c6c6564c40000000000c0a56672617564c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (166, NULL, 1767229200000000000, 3101506527, '\x8827d759ee55f757f47c45cf6e5506c3', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a665726173656402cf18867251edfa0000cf188675981eb2a00017a9636f6d706c65746564c40000000000c0a6657261736564c0c400c0c090a3616e6ea772657175657374');
INSERT INTO old_jobs.log VALUES (2, 2, 1767225600000000000, 2749583220, '\x84af2ef729b857cb4d7925c094c743e5', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a6657261736564a0cf18867251edfa0000c410973f68194ff020b8f0fcbed1e27e6390c40002c4176572617365643a973f68194ff020b8f0fcbed1e27e6390');
INSERT INTO old_jobs.log VALUES (15, NULL, 1767225600000000000, 395141226, '\xaa50e597e006bde9fe4816147f01c664', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22657261736564222c2271756f7465225d', '\x9503c41b02206f72646572001080010120657261736564002071756f746500cf18867251edfa0000c400c4102db5e50551e9664f8e9b3e5e526feff5');
INSERT INTO old_jobs.log VALUES (18, NULL, 1767225600000000000, 1178614188, '\xd7afc7853a60e0d855b59e1220ff2a8b', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000002056f72646572a6656666656374c41502206d61696c00206572617365642f666972737400a46d61696cc3c400cf18867251edfa000000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (19, NULL, 1767225600000000000, 123716286, '\xcb6f0e333a8b0c06f778a257cc901c8c', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c226572617365642f6669727374225d', '\xdc00130202c41502206d61696c00206572617365642f666972737400cf18867251edfa000011cf18867251edfa00000101cf332234103ed94aefc41058bc4c666718f4b0f9821f5659675c5e00000001c400c0c000c2');
INSERT INTO old_jobs.log VALUES (21, NULL, 1767225600000000000, 426979125, '\x9acbe7c19c7be3c2dbf70cd958599e26', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000002056f72646572a6656666656374c41602206d61696c00206572617365642f7365636f6e6400a46d61696cc3c400cf18867251edfa000000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (22, NULL, 1767225600000000000, 2264185258, '\x865f688abd1a02f6b8ceb8412a201a67', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c226572617365642f7365636f6e64225d', '\xdc00130202c41602206d61696c00206572617365642f7365636f6e6400cf18867251edfa000014cf18867251edfa00000101cf332234103ed94aefc41069eed24a53e01483c72b2c9fe40dfe6400000001c400c0c000c2');
INSERT INTO old_jobs.log VALUES (23, NULL, 1767225600000000000, 3175732801, '\xa606820bf6c4246c45d44f7221ca116f', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a665726173656402cf18867251edfa0000cf18867251edfa00000ea9636f6d706c65746564c40000000000c0c0c0c400c0c090c0c0');
INSERT INTO old_jobs.log VALUES (167, 15, 1767229210000000000, 473387827, '\x50efab2913774b845b35e2b6be2d926e', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a772616973696e67a0cf1886759a72be8400c41081a224e226e387c2a6b3b3fe68fdd11bc4092272616973696e672200c400');
INSERT INTO old_jobs.log VALUES (168, NULL, 1767229210000000000, 2863524397, '\xebdc2efbd805c1349e0d3c3392a21e9d', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a8617070726f76656425cf188675981eb2a000cf1886759a72be8400cca4a772756e6e696e67c400000000cf0758669858dba1ffc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (169, NULL, 1767229210000000000, 3387831767, '\x96754031bae72d4ae5be81f521f65dcf', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000025056f72646572a477616974c404016e6170a36e6170c2c0cf1886759a72be840000000000cf188678e0a3772400c0c0c200');
INSERT INTO old_jobs.log VALUES (170, NULL, 1767229210000000000, 360530163, '\x11d09b48df1dfad10996bebee10a0c6c', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a8617070726f76656425cf188675981eb2a000cf1886759a72be8400cca8a777616974696e67c40000000000cf188678e0a3772400a5736c656570c0c0c0a36e617090c0c0');
INSERT INTO old_jobs.log VALUES (171, NULL, 1767229210000000000, 3224443867, '\xb2fd7e532a7041f89f9b83a51acc1346', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a76578706972656426cf188675981eb2a000cf1886759a72be84006fa772756e6e696e67c400000000cf0758669858dba1ffc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (172, NULL, 1767229210000000000, 3580825141, '\x80eb47f97b9c05f52c8caa55109ebb35', 'durability/event', NULL, NULL, NULL, '\x9709c40e0000000000000026056f72646572a8617070726f76616ccf1886759a72be8400c0c0c0');
INSERT INTO old_jobs.log VALUES (173, NULL, 1767229210000000000, 2664176005, '\xf32a6c4cf0f8a10bce97c285122d3a5c', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e0000000000000026056f72646572a477616974c404016e6170a36e6170c2c0cf1886759a72be840000000000cf188678e0a3772400c0c0c200');
INSERT INTO old_jobs.log VALUES (174, NULL, 1767229210000000000, 4046321462, '\xe2b8004e84435e485f925bc8de99b32e', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a76578706972656426cf188675981eb2a000cf1886759a72be8400ccaba777616974696e67c40000000000cf188678e0a3772400a5736c656570c0c0c0a36e617090c0c0');
INSERT INTO old_jobs.log VALUES (175, NULL, 1767229210000000000, 2296943047, '\xbda7db90ede70127f4168286f3a84787', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a76368616e6765642ecf188675981eb2a000cf1886759a72be8400cca0a772756e6e696e67c400000000cf0758669858dba1ffc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (176, NULL, 1767229210000000000, 1713359398, '\xc22d1d338b93037803488c072f006014', 'durability/park', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a76368616e6765642ecf188675981eb2a000cf1886759a72be8400ccafa67061726b6564c40000000000c0ac636f64652d6368616e676564d9a14c6f6f6b75704572726f723a20746865206a6f62207265636f726465642065666665637420276c6162656c2720776974686f7574206b65793d2c207768696368207468697320776f726b657220646f6573206e6f74206465636c6172653b20726573746f726520746865206f726967696e616c206e616d65202877697468206e616d653d2920616e64206b65793d2c206f722063616e63656c20746865206a6f62c0c0c093bb65666665637420276c6162656c2720776974686f7574206b65793db765666665637420276d61696c272077697468206b65793db973746570202771756f74652720776974686f7574206b65793dc0c0');
INSERT INTO old_jobs.log VALUES (177, NULL, 1767229210000000000, 1199033208, '\xcad2f4fd5bb48291d9d276b805edd315', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a772616973696e67cca7cf1886759a72be8400cf1886759a72be840000a772756e6e696e67c400000000cf0758669858dba1ffc0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (178, NULL, 1767229210000000000, 1862974369, '\x5f8ddd20125ec0f1dfbecc0062303f74', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c2272616973696e67222c2271756f7465225d', '\x9503c41c02206f7264657200108001012072616973696e67002071756f746500cf1886759a72be8400c40137c4107a5b0221dcc952fe4d678b8745ecbe04');
INSERT INTO old_jobs.log VALUES (179, NULL, 1767229210000000000, 2289951200, '\x34c67514d80e5f150304897ee7df584d', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e00000000000000a7056f72646572a473746570c41c02206f7264657200108001012072616973696e67002071756f746500a571756f7465c2c0cf1886759a72be840000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (180, NULL, 1767229210000000000, 328150868, '\xd3f640a743b2c41a3e9ec27f6d7554bd', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c2272616973696e672f6669727374225d', '\xdc00130201c41602206d61696c002072616973696e672f666972737400cf1886759a72be840000cf1886759a72be84000101cf0758669858dba1ffc4100d428fe0110520c9f4f298ccca4576a400cf0000000df8475800cf188675a86b05dc00c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (181, NULL, 1767229210000000000, 1347239253, '\xa7f80ba40e6f3b60fe23f7b3182c27a7', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e00000000000000a7056f72646572a6656666656374c41602206d61696c002072616973696e672f666972737400a46d61696cc3c42a7b226d657373616765223a2272616973696e672f6669727374222c2274657874223a2268656c6c6f227dcf1886759a72be840000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (182, NULL, 1767229210000000000, 3548671183, '\x2369e6d6b96347b35ddb480c4cdef8a6', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c2272616973696e672f6669727374225d', '\xdc00130202c41602206d61696c002072616973696e672f666972737400cf1886759a72be8400ccb4cf1886759a72be84000101cf0758669858dba1ffc4100d428fe0110520c9f4f298ccca4576a400000001c40f2272616973696e672f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (183, NULL, 1767229210000000000, 4056768583, '\x3b48cda887e499ec9d39658b214a75da', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301a772616973696e67cca7cf1886759a72be8400cf1886759a72be8400ccb1a777616974696e67c40000010000cf1886759aa88838b4a57265747279b352756e74696d654572726f723a206120627567c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (184, 16, 1767229210000000000, 1796241100, '\x88d7b4170a955bb3e1d93e37d431a9aa', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301b2646965642d61667465722d73656e64696e67a0cf1886759a72be8400c4106e116b63af0814f03932b9b07f513776c41422646965642d61667465722d73656e64696e672200c400');
INSERT INTO old_jobs.log VALUES (185, 17, 1767229210000000000, 2816330371, '\x7c7436ef66672fe28e2e8dc8f030e9e8', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301b3646965642d6265666f72652d73656e64696e67a0cf1886759a72be8400c41071b7817d39a5d35180acb6d993fdec91c41522646965642d6265666f72652d73656e64696e672200c400');
INSERT INTO old_jobs.log VALUES (186, NULL, 1767229210000000000, 255236444, '\x562ad1b9d0101e61392e9bdacca10adf', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301b2646965642d61667465722d73656e64696e67ccb8cf1886759a72be8400cf1886759a72be840000a772756e6e696e67c400000000cf3b0e233983efad40c0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (187, NULL, 1767229210000000000, 264303731, '\x0000575a274f6023ad87e2f416fed2e6', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22646965642d61667465722d73656e64696e67222c2271756f7465225d', '\x9503c42702206f72646572001080010120646965642d61667465722d73656e64696e67002071756f746500cf1886759a72be8400c4023138c41098f5aaab8f4ebf072478364292ecc273');
INSERT INTO old_jobs.log VALUES (188, NULL, 1767229210000000000, 802778934, '\x8ebff672aba78cf5586f06cef6c02e3f', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e00000000000000b8056f72646572a473746570c42702206f72646572001080010120646965642d61667465722d73656e64696e67002071756f746500a571756f7465c2c0cf1886759a72be840000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (189, NULL, 1767229210000000000, 2246206240, '\xdbd37ca396fa4366afadd7bbd53a6e99', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c22646965642d61667465722d73656e64696e672f6669727374225d', '\xdc00130201c42102206d61696c0020646965642d61667465722d73656e64696e672f666972737400cf1886759a72be840000cf1886759a72be84000101cf3b0e233983efad40c4109a44ae8f6c6f44f72bd4e5690134ccd200cf0000000df8475800cf188675a86b05dc00c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (190, NULL, 1767229210000000000, 3307909841, '\x64a360dd230a714baaa6090e5648373e', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e00000000000000b8056f72646572a6656666656374c42102206d61696c0020646965642d61667465722d73656e64696e672f666972737400a46d61696cc3c4357b226d657373616765223a22646965642d61667465722d73656e64696e672f6669727374222c2274657874223a2268656c6c6f227dcf1886759a72be840000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (191, NULL, 1767229210000000000, 1699980416, '\xc5c2b688aef5c38155cdb04271549248', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c22646965642d61667465722d73656e64696e672f6669727374225d', '\xdc00130202c42102206d61696c0020646965642d61667465722d73656e64696e672f666972737400cf1886759a72be8400ccbdcf1886759a72be84000101cf3b0e233983efad40c4109a44ae8f6c6f44f72bd4e5690134ccd200000001c41a22646965642d61667465722d73656e64696e672f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (192, NULL, 1767229210000000000, 3671247760, '\xcb81c9763e38067c7e8acec01d1368e8', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c22646965642d61667465722d73656e64696e672f7365636f6e64225d', '\xdc00130201c42202206d61696c0020646965642d61667465722d73656e64696e672f7365636f6e6400cf1886759a72be840000cf1886759a72be84000101cf3b0e233983efad40c41061f151cb9bfb424397cda7a44e17da1200cf0000000df8475800cf188675a86b05dc00c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (193, NULL, 1767229210000000000, 1189061499, '\x954d7d5d2876ffeaf2805a642496ee4b', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e00000000000000b8056f72646572a6656666656374c42202206d61696c0020646965642d61667465722d73656e64696e672f7365636f6e6400a46d61696cc3c4367b226d657373616765223a22646965642d61667465722d73656e64696e672f7365636f6e64222c2274657874223a2268656c6c6f227dcf1886759a72be840000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (194, NULL, 1767229210000000000, 3506134258, '\x5145012fef8c24b74539f4ee7cbcd64e', 'durability/job', NULL, NULL, NULL, '\xdc001807a56f72646572a66f726465727301b3646965642d6265666f72652d73656e64696e67ccb9cf1886759a72be8400cf1886759a72be840000a772756e6e696e67c400000000cf3b0e233983efad40c0c0c0c0c0c090c0c0');
INSERT INTO old_jobs.log VALUES (195, NULL, 1767229210000000000, 3646121342, '\xf911310ab997998a95859a38a6e274db', 'durability/step', NULL, NULL, '\x5b226f72646572222c312c22646965642d6265666f72652d73656e64696e67222c2271756f7465225d', '\x9503c42802206f72646572001080010120646965642d6265666f72652d73656e64696e67002071756f746500cf1886759a72be8400c4023139c410dc15c47c2183d8c32d10d5516dddc370');
INSERT INTO old_jobs.log VALUES (196, NULL, 1767229210000000000, 4225905491, '\xb4046b4477809b818cc3fa18c70e0c19', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e00000000000000b9056f72646572a473746570c42802206f72646572001080010120646965642d6265666f72652d73656e64696e67002071756f746500a571756f7465c2c0cf1886759a72be840000000000c0c0c0c200');
INSERT INTO old_jobs.log VALUES (197, NULL, 1767229210000000000, 870786851, '\x846104a863645044dc90e09378f865dd', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c22646965642d6265666f72652d73656e64696e672f6669727374225d', '\xdc00130201c42202206d61696c0020646965642d6265666f72652d73656e64696e672f666972737400cf1886759a72be840000cf1886759a72be84000101cf3b0e233983efad40c4104eacefeb7f5f3429e10c4403b4451b3400cf0000000df8475800cf188675a86b05dc00c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (198, NULL, 1767229210000000000, 1287457538, '\xb250bf5ae6a713de2bc93a9a253bf5d3', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e00000000000000b9056f72646572a6656666656374c42202206d61696c0020646965642d6265666f72652d73656e64696e672f666972737400a46d61696cc3c4367b226d657373616765223a22646965642d6265666f72652d73656e64696e672f6669727374222c2274657874223a2268656c6c6f227dcf1886759a72be840000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (199, NULL, 1767229210000000000, 3588861563, '\x4769af14340f6bc2db5e9e5d5ec10ba2', 'durability/effect', 'accepted', NULL, '\x5b226d61696c222c22646965642d6265666f72652d73656e64696e672f6669727374225d', '\xdc00130202c42202206d61696c0020646965642d6265666f72652d73656e64696e672f666972737400cf1886759a72be8400ccc5cf1886759a72be84000101cf3b0e233983efad40c4104eacefeb7f5f3429e10c4403b4451b3400000001c41b22646965642d6265666f72652d73656e64696e672f666972737422c0c000c2');
INSERT INTO old_jobs.log VALUES (200, NULL, 1767229210000000000, 3943331693, '\x536baf0151933217cb3b5a708831bcc8', 'durability/effect', 'intent', NULL, '\x5b226d61696c222c22646965642d6265666f72652d73656e64696e672f7365636f6e64225d', '\xdc00130201c42302206d61696c0020646965642d6265666f72652d73656e64696e672f7365636f6e6400cf1886759a72be840000cf1886759a72be84000101cf3b0e233983efad40c4106ee2aff825702d54f293c923ceaf543c00cf0000000df8475800cf188675a86b05dc00c0c0c0c000c2');
INSERT INTO old_jobs.log VALUES (201, NULL, 1767229210000000000, 2023141982, '\x45a6bbe6f15d6130f442cca230b217fc', 'durability/call', NULL, NULL, NULL, '\xdc001108c40e00000000000000b9056f72646572a6656666656374c42302206d61696c0020646965642d6265666f72652d73656e64696e672f7365636f6e6400a46d61696cc3c4377b226d657373616765223a22646965642d6265666f72652d73656e64696e672f7365636f6e64222c2274657874223a2268656c6c6f227dcf1886759a72be840000000100c0c0c0c200');
INSERT INTO old_jobs.log VALUES (202, 18, 1767229210000000000, 1424786755, '\xdb6373bd219ece394442e9056ff9a67a', 'operation', NULL, '\x6f7264657273', NULL, '\x9a01a66f726465727301a36e6577a0cf1886759a72be8400c41080270e39ab5a8e50f949b1287e9432cec405226e65772200c400');
INSERT INTO old_jobs.map VALUES (0, '\x066f72646572', '\x92a66f726465727300');
INSERT INTO old_jobs.map VALUES (0, '\x066e6f74696679', '\x92ad6e6f74696669636174696f6e7300');
INSERT INTO old_jobs.map VALUES (0, '\x0673686970', '\x92a9736869706d656e747300');
INSERT INTO old_jobs.map VALUES (1, '\x40363a6f72646572733a313a636f6d706c65746564', NULL);
INSERT INTO old_jobs.map VALUES (56, '\x300220707573680020676174686572696e672f3000', NULL);
INSERT INTO old_jobs.map VALUES (2, '\x40363a6f72646572733a313a657261736564', NULL);
INSERT INTO old_jobs.map VALUES (3, '\x40363a6f72646572733a313a657868617573746564', NULL);
INSERT INTO old_jobs.map VALUES (58, '\x2c0000000000000028066e6f74696679de9c4d19ce6dd84323150b10be68c172', NULL);
INSERT INTO old_jobs.map VALUES (5, '\x2002206f72646572001080010120636f6d706c65746564002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (6, '\x2c0000000000000001056f726465720933140a2b363bfb286cb7b862b54026', NULL);
INSERT INTO old_jobs.map VALUES (6, '\x2d0933140a2b363bfb286cb7b862b540260000000000000001056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (8, '\x2c0000000000000001056f726465720bc4d14ad56aba428853a62c390c23d8', NULL);
INSERT INTO old_jobs.map VALUES (8, '\x2d0bc4d14ad56aba428853a62c390c23d80000000000000001056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (9, '\x3002206d61696c0020636f6d706c657465642f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (11, '\x2c0000000000000001056f72646572f8146636982c43ba556702e5a16dce67', NULL);
INSERT INTO old_jobs.map VALUES (11, '\x2df8146636982c43ba556702e5a16dce670000000000000001056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (12, '\x3002206d61696c0020636f6d706c657465642f7365636f6e6400', NULL);
INSERT INTO old_jobs.map VALUES (13, '\x290000000000000001056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (13, '\x2809636f6d706c65746564056f726465720000000000000001', NULL);
INSERT INTO old_jobs.map VALUES (13, '\x2be7798dae1205ffff0000000000000001056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (58, '\x2dde9c4d19ce6dd84323150b10be68c1720000000000000028066e6f74696679', NULL);
INSERT INTO old_jobs.map VALUES (15, '\x2002206f72646572001080010120657261736564002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (16, '\x2c0000000000000002056f72646572121bf29ae4b48f467b3f5f86c865e072', NULL);
INSERT INTO old_jobs.map VALUES (16, '\x2d121bf29ae4b48f467b3f5f86c865e0720000000000000002056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (18, '\x2c0000000000000002056f726465726bf010ad041e0e3e1a157764a1394bc2', NULL);
INSERT INTO old_jobs.map VALUES (18, '\x2d6bf010ad041e0e3e1a157764a1394bc20000000000000002056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (19, '\x3002206d61696c00206572617365642f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (21, '\x2c0000000000000002056f7264657294332861154ff13d5c50c33a5b0988a2', NULL);
INSERT INTO old_jobs.map VALUES (21, '\x2d94332861154ff13d5c50c33a5b0988a20000000000000002056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (22, '\x3002206d61696c00206572617365642f7365636f6e6400', NULL);
INSERT INTO old_jobs.map VALUES (166, '\x290000000000000002056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (25, '\x2002206f72646572001080010120657868617573746564002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (26, '\x2c0000000000000003056f7264657273faf26ecc8f1eb6758e09c8f01e15bb', NULL);
INSERT INTO old_jobs.map VALUES (26, '\x2d73faf26ecc8f1eb6758e09c8f01e15bb0000000000000003056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (28, '\x2c0000000000000003056f726465726a52889bc0223415d6c27155fdb7463b', NULL);
INSERT INTO old_jobs.map VALUES (28, '\x2d6a52889bc0223415d6c27155fdb7463b0000000000000003056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (29, '\x3002206d61696c00206578686175737465642f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (60, '\x2c0000000000000028066e6f74696679c400dba9506342e3416ebe084f32a0c8', NULL);
INSERT INTO old_jobs.map VALUES (34, '\x40363a6f72646572733a313a63616e63656c6c6564', NULL);
INSERT INTO old_jobs.map VALUES (60, '\x2dc400dba9506342e3416ebe084f32a0c80000000000000028066e6f74696679', NULL);
INSERT INTO old_jobs.map VALUES (35, '\x40363a6f72646572733a313a736c656570696e67', NULL);
INSERT INTO old_jobs.map VALUES (61, '\x300220707573680020676174686572696e672f3200', NULL);
INSERT INTO old_jobs.map VALUES (36, '\x40363a6f72646572733a313a657870656374696e67', NULL);
INSERT INTO old_jobs.map VALUES (62, '\x300220707573680020676174686572696e672f3100', NULL);
INSERT INTO old_jobs.map VALUES (37, '\x40363a6f72646572733a313a617070726f766564', NULL);
INSERT INTO old_jobs.map VALUES (63, '\x2c0000000000000028066e6f74696679d7645ad2e2c813ee2ac4c5b583d88664', NULL);
INSERT INTO old_jobs.map VALUES (38, '\x40363a6f72646572733a313a65787069726564', NULL);
INSERT INTO old_jobs.map VALUES (64, '\x290000000000000028066e6f74696679', NULL);
INSERT INTO old_jobs.map VALUES (39, '\x40363a6f72646572733a313a72656675736564', NULL);
INSERT INTO old_jobs.map VALUES (40, '\x506e6f74696669636174696f6e73', '\x0000000000000001');
INSERT INTO old_jobs.map VALUES (40, '\x4031333a6e6f74696669636174696f6e733a313a676174686572696e67', NULL);
INSERT INTO old_jobs.map VALUES (41, '\x40393a736869706d656e74733a313a66697273742d696e2d6c696e65', NULL);
INSERT INTO old_jobs.map VALUES (42, '\x50736869706d656e7473', '\x0000000000000002');
INSERT INTO old_jobs.map VALUES (42, '\x40393a736869706d656e74733a313a7365636f6e642d696e2d6c696e65', NULL);
INSERT INTO old_jobs.map VALUES (64, '\x280777616974696e67066e6f746966790000000000000028', NULL);
INSERT INTO old_jobs.map VALUES (43, '\x40363a6f72646572733a313a756e6365727461696e', NULL);
INSERT INTO old_jobs.map VALUES (64, '\x27066e6f74696679188678de4f6b40000000000000000028', NULL);
INSERT INTO old_jobs.map VALUES (44, '\x40363a6f72646572733a313a6465636c696e6564', NULL);
INSERT INTO old_jobs.map VALUES (66, '\x0268616e646c65723a73686970', '\x932aa9736869706d656e7473cf188675981eb2a000');
INSERT INTO old_jobs.map VALUES (45, '\x40363a6f72646572733a313a636f6e666c696374696e67', NULL);
INSERT INTO old_jobs.map VALUES (46, '\x40363a6f72646572733a313a6368616e676564', NULL);
INSERT INTO old_jobs.map VALUES (194, '\x0268616e646c65723a6f72646572', '\x93ccb9a66f7264657273cf1886759a72be8400');
INSERT INTO old_jobs.map VALUES (47, '\x40363a6f72646572733a313a696e76616c6964', NULL);
INSERT INTO old_jobs.map VALUES (50, '\x2c0000000000000003056f72646572d3566ffdab6349d0d87329b0d9b1fb40', NULL);
INSERT INTO old_jobs.map VALUES (50, '\x2dd3566ffdab6349d0d87329b0d9b1fb400000000000000003056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (51, '\x3002206d61696c00206578686175737465642f7365636f6e6400', NULL);
INSERT INTO old_jobs.map VALUES (51, '\x210402206d61696c00206578686175737465642f7365636f6e6400', NULL);
INSERT INTO old_jobs.map VALUES (51, '\x2e02206d61696c00206578686175737465642f7365636f6e6400', NULL);
INSERT INTO old_jobs.map VALUES (52, '\x290000000000000003056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (52, '\x28067061726b6564056f726465720000000000000003', NULL);
INSERT INTO old_jobs.map VALUES (52, '\x23d7188b3e4cca47855e2d5bfab9eb3e9a0000000000000003056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (53, '\x0268616e646c65723a6e6f74696679', '\x9328ad6e6f74696669636174696f6e73cf188675981eb2a000');
INSERT INTO old_jobs.map VALUES (55, '\x2c0000000000000028066e6f74696679ef5e851118bbd24e6ebb7399655d8ddf', NULL);
INSERT INTO old_jobs.map VALUES (55, '\x2def5e851118bbd24e6ebb7399655d8ddf0000000000000028066e6f74696679', NULL);
INSERT INTO old_jobs.map VALUES (66, '\x29000000000000002a0473686970', NULL);
INSERT INTO old_jobs.map VALUES (66, '\x280770656e64696e670473686970000000000000002a', NULL);
INSERT INTO old_jobs.map VALUES (66, '\x2604736869701027902d94ff973dc2b395509ebcb5fe000000000000002a', NULL);
INSERT INTO old_jobs.map VALUES (68, '\x2c00000000000000290473686970035e83a908f9310bed2e14d4ca48f8bd', NULL);
INSERT INTO old_jobs.map VALUES (68, '\x2d035e83a908f9310bed2e14d4ca48f8bd00000000000000290473686970', NULL);
INSERT INTO old_jobs.map VALUES (69, '\x3002206d61696c002066697273742d696e2d6c696e652f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (70, '\x2c00000000000000290473686970d7645ad2e2c813ee2ac4c5b583d88664', NULL);
INSERT INTO old_jobs.map VALUES (71, '\x2900000000000000290473686970', NULL);
INSERT INTO old_jobs.map VALUES (71, '\x2604736869701027902d94ff973dc2b395509ebcb5fe0000000000000029', NULL);
INSERT INTO old_jobs.map VALUES (71, '\x280777616974696e6704736869700000000000000029', NULL);
INSERT INTO old_jobs.map VALUES (71, '\x270473686970188678de4f6b40000000000000000029', NULL);
INSERT INTO old_jobs.map VALUES (85, '\x3002206d61696c0020736c656570696e672f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (73, '\x2002206f7264657200108001012063616e63656c6c6564002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (74, '\x2c0000000000000022056f7264657227aa052d8d5ec6b3d3c2c2e1dfc5c974', NULL);
INSERT INTO old_jobs.map VALUES (74, '\x2d27aa052d8d5ec6b3d3c2c2e1dfc5c9740000000000000022056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (76, '\x2c0000000000000022056f726465725e8d49c1bebeba6cbe054318b0857624', NULL);
INSERT INTO old_jobs.map VALUES (76, '\x2d5e8d49c1bebeba6cbe054318b08576240000000000000022056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (77, '\x3002206d61696c002063616e63656c6c65642f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (78, '\x2c0000000000000022056f72646572d7645ad2e2c813ee2ac4c5b583d88664', NULL);
INSERT INTO old_jobs.map VALUES (89, '\x2002206f72646572001080010120657870656374696e67002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (81, '\x2002206f72646572001080010120736c656570696e67002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (82, '\x2c0000000000000023056f726465727b7672f43760313d4ce922c5466d721e', NULL);
INSERT INTO old_jobs.map VALUES (82, '\x2d7b7672f43760313d4ce922c5466d721e0000000000000023056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (84, '\x2c0000000000000023056f7264657238c6293f4365d303c74ed1e449e47c8a', NULL);
INSERT INTO old_jobs.map VALUES (84, '\x2d38c6293f4365d303c74ed1e449e47c8a0000000000000023056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (86, '\x2c0000000000000023056f72646572d7645ad2e2c813ee2ac4c5b583d88664', NULL);
INSERT INTO old_jobs.map VALUES (87, '\x290000000000000023056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (87, '\x280777616974696e67056f726465720000000000000023', NULL);
INSERT INTO old_jobs.map VALUES (87, '\x27056f72646572188678de4f6b40000000000000000023', NULL);
INSERT INTO old_jobs.map VALUES (97, '\x2002206f72646572001080010120617070726f766564002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (90, '\x2c0000000000000024056f726465724c0e86c1521c0aae90726c7e82d913aa', NULL);
INSERT INTO old_jobs.map VALUES (90, '\x2d4c0e86c1521c0aae90726c7e82d913aa0000000000000024056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (92, '\x2c0000000000000024056f726465721b96b65d9f07fee04cb6b5aea2a6de04', NULL);
INSERT INTO old_jobs.map VALUES (92, '\x2d1b96b65d9f07fee04cb6b5aea2a6de040000000000000024056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (93, '\x3002206d61696c0020657870656374696e672f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (94, '\x2c0000000000000024056f72646572a0422506a348edaa4c620ca8f4104384', NULL);
INSERT INTO old_jobs.map VALUES (95, '\x290000000000000024056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (95, '\x280777616974696e67056f726465720000000000000024', NULL);
INSERT INTO old_jobs.map VALUES (165, '\x290000000000000022056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (98, '\x2c0000000000000025056f726465728adeafaa2fb670ad2215a039a824fb27', NULL);
INSERT INTO old_jobs.map VALUES (202, '\x506f7264657273', '\x0000000000000012');
INSERT INTO old_jobs.map VALUES (166, '\x2809636f6d706c65746564056f726465720000000000000002', NULL);
INSERT INTO old_jobs.map VALUES (98, '\x2d8adeafaa2fb670ad2215a039a824fb270000000000000025056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (100, '\x2c0000000000000025056f72646572874e28ddfa79865b5f9423344d51cd7e', NULL);
INSERT INTO old_jobs.map VALUES (100, '\x2d874e28ddfa79865b5f9423344d51cd7e0000000000000025056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (101, '\x3002206d61696c0020617070726f7665642f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (102, '\x2c0000000000000025056f72646572a0422506a348edaa4c620ca8f4104384', NULL);
INSERT INTO old_jobs.map VALUES (105, '\x2002206f7264657200108001012065787069726564002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (106, '\x2c0000000000000026056f726465729c75072f51c548675131a36ee6a8e579', NULL);
INSERT INTO old_jobs.map VALUES (106, '\x2d9c75072f51c548675131a36ee6a8e5790000000000000026056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (108, '\x2c0000000000000026056f726465726ee06b6d982c88bd9bc0e7d3516e6206', NULL);
INSERT INTO old_jobs.map VALUES (108, '\x2d6ee06b6d982c88bd9bc0e7d3516e62060000000000000026056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (109, '\x3002206d61696c0020657870697265642f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (110, '\x2c0000000000000026056f72646572a0422506a348edaa4c620ca8f4104384', NULL);
INSERT INTO old_jobs.map VALUES (178, '\x2002206f7264657200108001012072616973696e67002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (113, '\x2002206f7264657200108001012072656675736564002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (114, '\x2c0000000000000027056f726465727cbb24679b0d9b6b7952a3edfc778d70', NULL);
INSERT INTO old_jobs.map VALUES (114, '\x2d7cbb24679b0d9b6b7952a3edfc778d700000000000000027056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (116, '\x2c0000000000000027056f726465728da86c7abd1ca1ec339f62f9528534a0', NULL);
INSERT INTO old_jobs.map VALUES (116, '\x2d8da86c7abd1ca1ec339f62f9528534a00000000000000027056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (117, '\x3002206d61696c0020726566757365642f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (119, '\x2c0000000000000027056f72646572261d963ce0ab6a7d0504f01247976d90', NULL);
INSERT INTO old_jobs.map VALUES (119, '\x2d261d963ce0ab6a7d0504f01247976d900000000000000027056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (120, '\x3002206d61696c0020726566757365642f7365636f6e6400', NULL);
INSERT INTO old_jobs.map VALUES (120, '\x210402206d61696c0020726566757365642f7365636f6e6400', NULL);
INSERT INTO old_jobs.map VALUES (120, '\x2e02206d61696c0020726566757365642f7365636f6e6400', NULL);
INSERT INTO old_jobs.map VALUES (121, '\x290000000000000027056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (121, '\x280777616974696e67056f726465720000000000000027', NULL);
INSERT INTO old_jobs.map VALUES (121, '\x27056f72646572188678de4f6b40000000000000000027', NULL);
INSERT INTO old_jobs.map VALUES (121, '\x23294a820083ffa6e46bccd7c74681d6cf0000000000000027056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (123, '\x2002206f72646572001080010120756e6365727461696e002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (124, '\x2c000000000000002b056f7264657200a9eb7fdcb91565e8fdf874f10f2d67', NULL);
INSERT INTO old_jobs.map VALUES (124, '\x2d00a9eb7fdcb91565e8fdf874f10f2d67000000000000002b056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (126, '\x2c000000000000002b056f7264657283dbb57a0f5adb561b69b2c7d22cace2', NULL);
INSERT INTO old_jobs.map VALUES (126, '\x2d83dbb57a0f5adb561b69b2c7d22cace2000000000000002b056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (127, '\x3002206d61696c0020756e6365727461696e2f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (129, '\x2c000000000000002b056f726465729c9627978e9c0a38479e5a1bb1e57e44', NULL);
INSERT INTO old_jobs.map VALUES (129, '\x2d9c9627978e9c0a38479e5a1bb1e57e44000000000000002b056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (179, '\x2c00000000000000a7056f72646572fc6a3036b9b224d8f56dffd441d56280', NULL);
INSERT INTO old_jobs.map VALUES (131, '\x30022063616c6c0020756e6365727461696e2f63616c6c00', NULL);
INSERT INTO old_jobs.map VALUES (131, '\x2103022063616c6c0020756e6365727461696e2f63616c6c00', NULL);
INSERT INTO old_jobs.map VALUES (131, '\x2e022063616c6c0020756e6365727461696e2f63616c6c00', NULL);
INSERT INTO old_jobs.map VALUES (132, '\x29000000000000002b056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (132, '\x28067061726b6564056f72646572000000000000002b', NULL);
INSERT INTO old_jobs.map VALUES (132, '\x23a5ec66102761e8217250658b0a7b6a7e000000000000002b056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (134, '\x2002206f726465720010800101206465636c696e6564002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (135, '\x2c000000000000002c056f726465728b251fb5e174939f433d3a74a10250e0', NULL);
INSERT INTO old_jobs.map VALUES (135, '\x2d8b251fb5e174939f433d3a74a10250e0000000000000002c056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (137, '\x2c000000000000002c056f7264657231a12e601fb691de056bd807cc337278', NULL);
INSERT INTO old_jobs.map VALUES (137, '\x2d31a12e601fb691de056bd807cc337278000000000000002c056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (138, '\x3002206d61696c00206465636c696e65642f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (140, '\x2c000000000000002c056f7264657280f97be8ff0426a3b61d3e4f4871d2a9', NULL);
INSERT INTO old_jobs.map VALUES (140, '\x2d80f97be8ff0426a3b61d3e4f4871d2a9000000000000002c056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (141, '\x3002206d61696c00206465636c696e65642f7365636f6e6400', NULL);
INSERT INTO old_jobs.map VALUES (141, '\x210402206d61696c00206465636c696e65642f7365636f6e6400', NULL);
INSERT INTO old_jobs.map VALUES (142, '\x29000000000000002c056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (142, '\x28067061726b6564056f72646572000000000000002c', NULL);
INSERT INTO old_jobs.map VALUES (142, '\x23e3772028e414ac97b64694c8bf21b7d9000000000000002c056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (144, '\x2002206f72646572001080010120636f6e666c696374696e67002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (145, '\x2c000000000000002d056f72646572910afc1834826d165f151544cce30abb', NULL);
INSERT INTO old_jobs.map VALUES (145, '\x2d910afc1834826d165f151544cce30abb000000000000002d056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (147, '\x2c000000000000002d056f72646572e09d6886fb64be5ae522e426e662361b', NULL);
INSERT INTO old_jobs.map VALUES (147, '\x2de09d6886fb64be5ae522e426e662361b000000000000002d056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (148, '\x3002206d61696c0020636f6e666c696374696e672f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (149, '\x29000000000000002d056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (149, '\x28067061726b6564056f72646572000000000000002d', NULL);
INSERT INTO old_jobs.map VALUES (149, '\x2342f69ca38c5f6105ec01e8e3e7e98f88000000000000002d056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (151, '\x2002206f726465720010800101206368616e676564002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (152, '\x2c000000000000002e056f726465725cd0e7e0899c6f96e95c7b8f7b3fc0a9', NULL);
INSERT INTO old_jobs.map VALUES (152, '\x2d5cd0e7e0899c6f96e95c7b8f7b3fc0a9000000000000002e056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (154, '\x2c000000000000002e056f7264657203cbb63edced55205ed033733cf09012', NULL);
INSERT INTO old_jobs.map VALUES (154, '\x2d03cbb63edced55205ed033733cf09012000000000000002e056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (155, '\x3002206d61696c00206368616e6765642f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (157, '\x2c000000000000002e056f72646572361cf93309eef96b3fb3d16c815d7805', NULL);
INSERT INTO old_jobs.map VALUES (157, '\x2d361cf93309eef96b3fb3d16c815d7805000000000000002e056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (158, '\x3002206f726465720010800101206368616e67656400206c6162656c00', NULL);
INSERT INTO old_jobs.map VALUES (159, '\x2c000000000000002e056f7264657215372e860aa646a52985f8926177d4b0', NULL);
INSERT INTO old_jobs.map VALUES (179, '\x2dfc6a3036b9b224d8f56dffd441d5628000000000000000a7056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (162, '\x29000000000000002f056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (162, '\x28067061726b6564056f72646572000000000000002f', NULL);
INSERT INTO old_jobs.map VALUES (162, '\x22056f7264657201000000000000002f', NULL);
INSERT INTO old_jobs.map VALUES (163, '\x250000000000000025056f72646572617070726f76616c', NULL);
INSERT INTO old_jobs.map VALUES (165, '\x280963616e63656c6c6564056f726465720000000000000022', NULL);
INSERT INTO old_jobs.map VALUES (165, '\x2be7798a67e14d5fff0000000000000022056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (166, '\x027265706f7274', '\x9301c0cf188675981eb2a000');
INSERT INTO old_jobs.map VALUES (167, '\x40363a6f72646572733a313a72616973696e67', NULL);
INSERT INTO old_jobs.map VALUES (169, '\x2c0000000000000025056f72646572d7645ad2e2c813ee2ac4c5b583d88664', NULL);
INSERT INTO old_jobs.map VALUES (170, '\x290000000000000025056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (170, '\x280777616974696e67056f726465720000000000000025', NULL);
INSERT INTO old_jobs.map VALUES (170, '\x27056f72646572188678e0a37724000000000000000025', NULL);
INSERT INTO old_jobs.map VALUES (181, '\x2c00000000000000a7056f726465728ea1bc4597f53dc458e6900126adb15c', NULL);
INSERT INTO old_jobs.map VALUES (172, '\x250000000000000026056f72646572617070726f76616c', NULL);
INSERT INTO old_jobs.map VALUES (173, '\x2c0000000000000026056f72646572d7645ad2e2c813ee2ac4c5b583d88664', NULL);
INSERT INTO old_jobs.map VALUES (174, '\x290000000000000026056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (174, '\x280777616974696e67056f726465720000000000000026', NULL);
INSERT INTO old_jobs.map VALUES (174, '\x27056f72646572188678e0a37724000000000000000026', NULL);
INSERT INTO old_jobs.map VALUES (181, '\x2d8ea1bc4597f53dc458e6900126adb15c00000000000000a7056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (176, '\x29000000000000002e056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (176, '\x28067061726b6564056f72646572000000000000002e', NULL);
INSERT INTO old_jobs.map VALUES (176, '\x22056f726465720057b95fd074d733b5f69a309a5170d7c8000000000000002e', NULL);
INSERT INTO old_jobs.map VALUES (182, '\x3002206d61696c002072616973696e672f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (183, '\x2900000000000000a7056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (183, '\x280777616974696e67056f7264657200000000000000a7', NULL);
INSERT INTO old_jobs.map VALUES (183, '\x27056f726465721886759aa88838b400000000000000a7', NULL);
INSERT INTO old_jobs.map VALUES (184, '\x40363a6f72646572733a313a646965642d61667465722d73656e64696e67', NULL);
INSERT INTO old_jobs.map VALUES (185, '\x40363a6f72646572733a313a646965642d6265666f72652d73656e64696e67', NULL);
INSERT INTO old_jobs.map VALUES (186, '\x2900000000000000b8056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (186, '\x280772756e6e696e67056f7264657200000000000000b8', NULL);
INSERT INTO old_jobs.map VALUES (186, '\x2a00000000000000b8056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (187, '\x2002206f72646572001080010120646965642d61667465722d73656e64696e67002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (188, '\x2c00000000000000b8056f7264657201a7263377563c26c6d642a79ce9b21d', NULL);
INSERT INTO old_jobs.map VALUES (188, '\x2d01a7263377563c26c6d642a79ce9b21d00000000000000b8056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (190, '\x2c00000000000000b8056f72646572fbb74a658113aa2229ee3f5180aa7ca3', NULL);
INSERT INTO old_jobs.map VALUES (190, '\x2dfbb74a658113aa2229ee3f5180aa7ca300000000000000b8056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (191, '\x3002206d61696c0020646965642d61667465722d73656e64696e672f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (192, '\x7002206d61696c0020646965642d61667465722d73656e64696e672f7365636f6e6400', NULL);
INSERT INTO old_jobs.map VALUES (193, '\x2c00000000000000b8056f7264657217567986b5563646b99d22224146a5fe', NULL);
INSERT INTO old_jobs.map VALUES (193, '\x2d17567986b5563646b99d22224146a5fe00000000000000b8056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (194, '\x2900000000000000b9056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (194, '\x280772756e6e696e67056f7264657200000000000000b9', NULL);
INSERT INTO old_jobs.map VALUES (194, '\x2a00000000000000b9056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (195, '\x2002206f72646572001080010120646965642d6265666f72652d73656e64696e67002071756f746500', NULL);
INSERT INTO old_jobs.map VALUES (196, '\x2c00000000000000b9056f72646572f692d4af6e6a9db8aa7c7c6363b1bb3b', NULL);
INSERT INTO old_jobs.map VALUES (196, '\x2df692d4af6e6a9db8aa7c7c6363b1bb3b00000000000000b9056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (198, '\x2c00000000000000b9056f72646572be66e106cfebc22af42555042e7eb0bc', NULL);
INSERT INTO old_jobs.map VALUES (198, '\x2dbe66e106cfebc22af42555042e7eb0bc00000000000000b9056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (199, '\x3002206d61696c0020646965642d6265666f72652d73656e64696e672f666972737400', NULL);
INSERT INTO old_jobs.map VALUES (200, '\x7002206d61696c0020646965642d6265666f72652d73656e64696e672f7365636f6e6400', NULL);
INSERT INTO old_jobs.map VALUES (201, '\x2c00000000000000b9056f7264657273e601f46ded489c30d3cec3bcaf7bcc', NULL);
INSERT INTO old_jobs.map VALUES (201, '\x2d73e601f46ded489c30d3cec3bcaf7bcc00000000000000b9056f72646572', NULL);
INSERT INTO old_jobs.map VALUES (202, '\x40363a6f72646572733a313a6e6577', NULL);
INSERT INTO old_jobs.receipts VALUES (1798234280587766000, 3684564689521036015, 128, '\xdd0000000194c6000000076170706c696564d300000000000000a7d3000000000000000090');
INSERT INTO old_jobs.receipts VALUES (1798234280859039000, 529285760727884287, 17, '\xdd0000000194c6000000076170706c696564d300000000000000b9d3000000000000001190');
INSERT INTO old_jobs.receipts VALUES (1798234280994750000, 4255377427845328192, 1, '\xdd0000000194c6000000076170706c696564d300000000000000bad3000000000000000090');
INSERT INTO old_jobs.receipts VALUES (1798234281015982000, 4255377427845328192, 2, '\xdd0000000194c6000000076170706c696564d300000000000000bbd3000000000000000090');
INSERT INTO old_jobs.receipts VALUES (1798234281024704000, 4255377427845328192, 3, '\xdd0000000194c6000000076170706c696564d300000000000000bdd3000000000000000090');
INSERT INTO old_jobs.receipts VALUES (1798234281028063000, 4255377427845328192, 4, '\xdd0000000194c6000000076170706c696564d300000000000000bfd3000000000000000090');
INSERT INTO old_jobs.receipts VALUES (1798234281032760000, 4255377427845328192, 5, '\xdd0000000194c6000000076170706c696564d300000000000000c0d3000000000000000090');
INSERT INTO old_jobs.receipts VALUES (1798234281053788000, 4255377427845328192, 6, '\xdd0000000194c6000000076170706c696564d300000000000000c2d3000000000000000090');
INSERT INTO old_jobs.receipts VALUES (1798234281072821000, 4255377427845328192, 7, '\xdd0000000194c6000000076170706c696564d300000000000000c3d3000000000000000090');
INSERT INTO old_jobs.receipts VALUES (1798234281082683000, 4255377427845328192, 8, '\xdd0000000194c6000000076170706c696564d300000000000000c5d3000000000000000090');
INSERT INTO old_jobs.receipts VALUES (1798234281087197000, 4255377427845328192, 9, '\xdd0000000194c6000000076170706c696564d300000000000000c7d3000000000000000090');
INSERT INTO old_jobs.receipts VALUES (1798234281092159000, 4255377427845328192, 10, '\xdd0000000194c6000000076170706c696564d300000000000000c8d3000000000000000090');
INSERT INTO old_jobs.receipts VALUES (1798234281148359000, 277760110718414891, 1, '\xdd0000000194c6000000076170706c696564d300000000000000cad3000000000000001290');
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
CREATE INDEX log_by_stream ON old_jobs.log USING btree (stream, "position") WHERE (stream IS NOT NULL);
CREATE INDEX log_operations ON old_jobs.log USING btree ("position") WHERE (sequence IS NOT NULL);
CREATE INDEX reservations_by_expiry ON old_jobs.reservations USING btree (expires_at);
REVOKE ALL ON FUNCTION old_jobs.answer_query(witness jsonb, request jsonb) FROM PUBLIC;
REVOKE ALL ON FUNCTION old_jobs.apply_action(action text, argument jsonb) FROM PUBLIC;
REVOKE ALL ON FUNCTION old_jobs.apply_batch(witness jsonb, request jsonb) FROM PUBLIC;
REVOKE ALL ON FUNCTION old_jobs.barrier() FROM PUBLIC;
REVOKE ALL ON FUNCTION old_jobs.enqueue_v1(expected_id text, entry bytea) FROM PUBLIC;
