-- The distlock fence for PostgreSQL 14 or later, version 1. This file is one statement, and is safe to run again.
--
--   SELECT distlock_protect('payments', 'billing');       -- once: the table, and its lock
--   BEGIN; SELECT distlock_admit('billing', 7, 7); ...    -- in each transaction: lock, token, floor
--
-- Errors have the SQLSTATEs DL001 (stale pass), DL002 (invalid pass), DL003 (no pass) and DL004 (floor not stored).
-- Passes are not signed, so the fence stops late and careless writers, but not hostile ones.
DO $distlock$
DECLARE
  caller_path pg_catalog.text := pg_catalog.current_setting('search_path');
BEGIN
PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
PERFORM pg_advisory_xact_lock(hashtextextended('distlock install', 0));
IF to_regprocedure('{schema}.distlock_version()') IS NOT NULL THEN
  IF {schema}.distlock_version() > 1 THEN
    PERFORM set_config('search_path', caller_path, true);
    RETURN;
  END IF;
END IF;
IF to_regnamespace('{schema}') IS NULL THEN
  CREATE SCHEMA {schema};
END IF;
IF to_regclass('{table}') IS NULL THEN
  CREATE TABLE {table} (id BYTEA PRIMARY KEY, resource BYTEA NOT NULL, floor BIGINT NOT NULL);
END IF;
IF EXISTS (SELECT FROM pg_proc WHERE pronamespace = '{schema}'::regnamespace AND proname = 'distlock_guard' AND proargtypes[0] <> '{table}'::regtype) THEN
  RAISE 'the distlock functions in schema {schema} use another table of floors' USING HINT = 'Name that table, or choose another schema.';
END IF;

CREATE OR REPLACE FUNCTION {schema}.distlock_version() RETURNS integer LANGUAGE sql IMMUTABLE AS 'SELECT 1';

-- Internal. Returns the key of a resource's advisory lock. The names in a RETURN body are resolved when it is created.
CREATE OR REPLACE FUNCTION {schema}.distlock_key(resource bytea) RETURNS bigint LANGUAGE sql STABLE
  RETURN hashtextextended(encode(resource, 'hex'), '{table}'::regclass::oid::bigint);

-- Internal. Returns what an admitted transaction adds to the setting distlock.admitted. It includes the
-- transaction's ID, so a value that stays in a pooled connection admits nobody.
CREATE OR REPLACE FUNCTION {schema}.distlock_mark(key bigint) RETURNS text LANGUAGE sql VOLATILE
  RETURN '<' || pg_current_xact_id()::text || ' ' || key::text || '>';

-- Internal. Lets the transaction write to the tables that a resource's lock protects.
CREATE OR REPLACE FUNCTION {schema}.distlock_add_mark(key bigint) RETURNS text LANGUAGE sql VOLATILE
  RETURN set_config('distlock.admitted', concat(current_setting('distlock.admitted', true), {schema}.distlock_mark(key)), true);

-- Internal. Records a guard's admission number for its confirm statement.
CREATE OR REPLACE FUNCTION {schema}.distlock_add_admission(admission text) RETURNS text LANGUAGE sql VOLATILE
  RETURN set_config('distlock.admissions', concat_ws(' ', current_setting('distlock.admissions', true), admission), true);

-- Internal. Takes the two locks that show a token to distlock_wait. One alone could be mistaken for another lock.
CREATE OR REPLACE FUNCTION {schema}.distlock_show_token(key bigint, token bigint) RETURNS text LANGUAGE sql VOLATILE
  RETURN pg_advisory_xact_lock_shared(key # token)::text || pg_advisory_xact_lock_shared(hashtextextended('distlock token', 0) # token)::text;

-- Internal. Waits for a resource's advisory lock. Every half second, it ends the sessions whose token for that
-- resource is below pass_floor. While it ends none, the interval grows, which lets deadlock detection run.
CREATE OR REPLACE FUNCTION {schema}.distlock_wait(key bigint, pass_floor bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  caller_timeout text := current_setting('lock_timeout');
  give_up_at timestamptz := clock_timestamp() + nullif(caller_timeout::interval, '0');
  pause interval := '0.5 seconds';
  stale_pid integer;
BEGIN
  LOOP
    BEGIN
      pause := greatest(least(pause, give_up_at - clock_timestamp()), '1 millisecond');
      PERFORM set_config('lock_timeout', ceil(extract(epoch FROM pause) * 1000)::text, true);
      PERFORM pg_advisory_xact_lock(key);
      PERFORM set_config('lock_timeout', caller_timeout, true);
      RETURN;
    EXCEPTION WHEN lock_not_available THEN
      pause := least(pause * 3, '1 minute');
      FOR stale_pid IN
        WITH held AS MATERIALIZED (
          SELECT pid, (classid::bigint << 32) | objid::bigint AS number FROM pg_locks
          WHERE locktype = 'advisory' AND objsubid = 1 AND pid <> pg_backend_pid()
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
        )
        SELECT DISTINCT pid FROM held AS a JOIN held AS b USING (pid)
        WHERE (a.number # key) BETWEEN 1 AND pass_floor - 1 AND (b.number # hashtextextended('distlock token', 0)) = (a.number # key)
      LOOP
        BEGIN
          PERFORM pg_terminate_backend(stale_pid);
          pause := '0.5 seconds';
        EXCEPTION WHEN insufficient_privilege THEN
          RAISE WARNING 'waiting for process %, which has a stale distlock token', stale_pid
            USING HINT = 'To let writers end such a session, give them the same role, or pg_signal_backend.';
        END;
      END LOOP;
      IF clock_timestamp() >= give_up_at THEN
        RAISE;
      END IF;
    END;
  END LOOP;
END $$;

-- Internal. Reports whether a transaction has ended since this one took its snapshot. A snapshot lists no
-- subtransactions, so any older transaction that has ended since then counts as a possible parent.
CREATE OR REPLACE FUNCTION {schema}.distlock_ended_since_snapshot(short_id xid) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  snapshot pg_snapshot := pg_current_snapshot();
  first_unseen xid8 := pg_snapshot_xmax(snapshot);
  id xid8;
BEGIN
  id := (first_unseen::text::bigint + age(xid(first_unseen)) - age(short_id))::text::xid8;
  IF pg_xact_status(id) = 'in progress' THEN
    RETURN false;
  END IF;
  RETURN id >= first_unseen OR EXISTS (SELECT FROM pg_snapshot_xip(snapshot) AS x WHERE x <= id AND pg_xact_status(x) <> 'in progress');
EXCEPTION WHEN data_exception THEN -- no transaction has that ID
  RETURN false;
END $$;

-- Internal. Fails a raise whose snapshot misses the writes of a previous holder. PostgreSQL does that by itself if
-- the holder updated the row, but a sharer only locks it. The row's xmax names the last transactions that locked it.
-- It is either a transaction ID or a multixact ID, and SQL cannot tell which, so this checks both.
CREATE OR REPLACE FUNCTION {schema}.distlock_check_snapshot(name bytea, pass_floor bigint)
RETURNS void LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
  lockers xid[];
BEGIN
  -- Reading a missing row would make the first writers of different resources conflict at SERIALIZABLE.
  INSERT INTO {table} (id, resource, floor) VALUES (sha256(name), name, pass_floor) ON CONFLICT (id) DO NOTHING;
  IF NOT FOUND THEN
    SELECT ARRAY[f.xmax] INTO lockers FROM {table} AS f WHERE f.id = sha256(name) AND f.floor < pass_floor AND f.xmax <> '0'::xid;
  END IF;
  IF lockers IS NULL THEN
    RETURN;
  END IF;
  BEGIN
    lockers := lockers || ARRAY(SELECT m.xid FROM pg_get_multixact_members(lockers[1]) AS m);
  EXCEPTION WHEN internal_error THEN -- no multixact has that ID
    NULL;
  END;
  IF EXISTS (SELECT FROM unnest(lockers) AS locker WHERE {schema}.distlock_ended_since_snapshot(locker)) THEN
    RAISE 'could not serialize access, because the previous holder of a distlock lock was in a concurrent transaction'
      USING ERRCODE = 'serialization_failure', HINT = 'Retry the transaction.';
  END IF;
END $$;

-- Internal. Locks a resource's row until the transaction ends, raises its floor, and returns the stored floor.
-- The row lock gives safety. The advisory lock is a fair queue, without which sharers could starve a raise.
CREATE OR REPLACE FUNCTION {schema}.distlock_lock(name bytea, token bigint, pass_floor bigint, is_exclusive boolean)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
  key bigint := {schema}.distlock_key(name);
  stored bigint;
  unused text; -- an assignment is faster than PERFORM
BEGIN
  unused := {schema}.distlock_show_token(key, token);
  IF is_exclusive THEN
    IF NOT pg_try_advisory_xact_lock(key) THEN
      PERFORM {schema}.distlock_wait(key, pass_floor);
    END IF;
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
      PERFORM {schema}.distlock_check_snapshot(name, pass_floor);
    END IF;
    INSERT INTO {table} AS f (id, resource, floor) VALUES (sha256(name), name, pass_floor)
      ON CONFLICT (id) DO UPDATE SET floor = greatest(f.floor, excluded.floor) RETURNING f.floor INTO stored;
  ELSE
    unused := pg_advisory_xact_lock_shared(key);
    SELECT f.floor INTO stored FROM {table} AS f WHERE f.id = sha256(name) FOR SHARE;
  END IF;
  IF stored BETWEEN pass_floor AND token THEN
    unused := {schema}.distlock_add_mark(key);
  END IF;
  RETURN stored;
END $$;

-- Admits a pass for the rest of the transaction, and returns the stored floor. A pass that raises nothing shares
-- the row, so that one holder's connections do not block each other. A sequential scan would make writers to
-- different resources conflict at SERIALIZABLE.
CREATE OR REPLACE FUNCTION {schema}.distlock_admit(name text, token bigint, floor bigint)
RETURNS bigint LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
#variable_conflict use_variable
DECLARE
  bytes bytea := convert_to(name, 'UTF8');
  stored bigint;
BEGIN
  IF (name IS NOT NULL AND floor BETWEEN 1 AND token AND token < 9007199254740992) IS NOT TRUE THEN
    RAISE 'invalid pass: token % and floor % for lock %', token, floor, to_json(name) USING ERRCODE = 'DL002',
      HINT = 'Give the name, token and floor of the lock, in that order.';
  END IF;
  SELECT coalesce(max(f.floor), 0) INTO stored FROM {table} AS f WHERE f.id = sha256(bytes);
  IF stored <= token THEN
    stored := {schema}.distlock_lock(bytes, token, floor, stored < floor);
  END IF;
  IF stored > token THEN
    RAISE 'token % is stale: the floor is % for lock %', token, stored, to_json(name) USING ERRCODE = 'DL001',
      HINT = 'Do not retry with this token. Another client has acquired the lock, unless distlock lock check shows that the floor is too high.';
  ELSIF (stored >= floor) IS NOT TRUE THEN
    RAISE 'floor % was not stored for lock %', floor, to_json(name) USING ERRCODE = 'DL004', HINT = 'Drop the triggers on {table}.';
  END IF;
  RETURN stored;
END $$;

-- Internal. Does the work of distlock_guard for any number of passes. If one is stale, it undoes all of it.
CREATE OR REPLACE FUNCTION {schema}.distlock_lock_all(name_list text, token_list text, floor_list text, admission text)
RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  names bytea[] := string_to_array(name_list, ' ')::bytea[];
  tokens bigint[] := string_to_array(token_list, ' ')::bigint[];
  floors bigint[] := string_to_array(floor_list, ' ')::bigint[];
BEGIN
  FOR i IN 1 .. cardinality(names) LOOP
    floors[i] := {schema}.distlock_lock(names[i], tokens[i], floors[i], true);
    IF floors[i] > tokens[i] THEN
      RAISE SQLSTATE 'DL001';
    END IF;
  END LOOP;
  PERFORM {schema}.distlock_add_admission(admission);
  RETURN array_to_string(floors, ' ');
EXCEPTION WHEN SQLSTATE 'DL001' THEN
  RETURN array_to_string(floors, ' ');
END $$;

-- Admits the passes of a client library's guard, exclusively, and returns the stored floors. The type of the first
-- argument names the table. The lists are separated by spaces. A pass that is already stale locks out nobody.
--
-- This is a fast path for one valid pass to a known resource that nobody is writing. Setting search_path would
-- slow it down, so it qualifies every name, and calls only functions that do not depend on the caller's path.
CREATE OR REPLACE FUNCTION {schema}.distlock_guard(floors_table {table}, name_list text, token_list text, floor_list text, admission text)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  name pg_catalog.bytea;
  token bigint;
  pass_floor bigint;
  key bigint;
  stored bigint;
  unused pg_catalog.text;
BEGIN
  IF pg_catalog.strpos(name_list, ' ') OPERATOR(pg_catalog.=) 0
    AND pg_catalog.current_setting('transaction_isolation') OPERATOR(pg_catalog.=) 'read committed' THEN
    name := name_list;
    token := token_list;
    pass_floor := floor_list;
    key := {schema}.distlock_key(name);
    unused := {schema}.distlock_show_token(key, token);
    UPDATE {table} AS f SET floor = greatest(f.floor, pass_floor)
      WHERE f.id OPERATOR(pg_catalog.=) pg_catalog.sha256(name)
        AND CASE WHEN f.floor OPERATOR(pg_catalog.<=) token THEN pg_catalog.pg_try_advisory_xact_lock(key) END
      RETURNING f.floor INTO stored;
    IF stored OPERATOR(pg_catalog.>=) pass_floor AND stored OPERATOR(pg_catalog.<=) token THEN
      unused := {schema}.distlock_add_mark(key);
      unused := {schema}.distlock_add_admission(admission);
      RETURN stored;
    END IF;
  END IF;
  RETURN {schema}.distlock_lock_all(name_list, token_list, floor_list, admission);
END $$;

-- Internal. The trigger of a protected table. Its argument is the lock's name.
CREATE OR REPLACE FUNCTION {schema}.distlock_require() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  setting text;
  pass text[];
BEGIN
  IF strpos(current_setting('distlock.admitted', true), {schema}.distlock_mark({schema}.distlock_key(convert_to(TG_ARGV[0], 'UTF8')))) > 0 THEN
    RETURN coalesce(NEW, OLD);
  END IF;
  -- Read the value from the connection's start. A later SET may be another client's, left in a pool.
  setting := set_config('distlock.pass', NULL, true);
  pass := regexp_match(setting, '^([0-9]{1,16}):([0-9]{1,16}):(.*)$');
  IF setting <> '' AND pass IS NULL THEN
    RAISE 'invalid pass: distlock.pass is %', to_json(setting) USING ERRCODE = 'DL002', HINT = 'Set it to TOKEN:FLOOR:NAME.';
  ELSIF pass[3] IS DISTINCT FROM TG_ARGV[0] THEN
    RAISE 'writing to % requires a pass for lock %', TG_RELID::regclass, to_json(TG_ARGV[0]) USING ERRCODE = 'DL003',
      HINT = 'Call {schema}.distlock_admit earlier in the same transaction.';
  END IF;
  PERFORM {schema}.distlock_admit(pass[3], pass[1]::bigint, pass[2]::bigint);
  RETURN coalesce(NEW, OLD);
END $$;

-- Internal. Returns a table and its partitions or children.
CREATE OR REPLACE FUNCTION {schema}.distlock_family(target regclass) RETURNS SETOF regclass LANGUAGE sql STABLE AS $$
  WITH RECURSIVE family (oid) AS (SELECT target::oid UNION SELECT inhrelid FROM pg_inherits JOIN family ON inhparent = family.oid)
  SELECT oid::regclass FROM family
$$;

-- Makes a table and its partitions refuse every write without a pass for the named lock. Call it again after adding a
-- partition, or set each_row, which covers new partitions except for TRUNCATE, and makes bulk writes much slower.
CREATE OR REPLACE FUNCTION {schema}.distlock_protect(target regclass, name text, each_row boolean DEFAULT false)
RETURNS regclass LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  part regclass;
BEGIN
  IF target IS NULL OR coalesce(name, '') = '' THEN
    RAISE 'distlock_protect needs a table and the name of a lock' USING ERRCODE = 'invalid_parameter_value';
  ELSIF target = '{table}'::regclass OR (SELECT relkind FROM pg_class WHERE oid = target) NOT IN ('r', 'p') THEN
    RAISE '% cannot be protected', target USING ERRCODE = 'wrong_object_type', HINT = 'Name a table that holds your data.';
  ELSIF EXISTS (SELECT FROM pg_inherits WHERE inhrelid = target) THEN
    RAISE '% can be written through its parent', target USING ERRCODE = 'wrong_object_type', HINT = 'Protect the parent table.';
  END IF;
  FOR part IN SELECT {schema}.distlock_family(target) LOOP
    EXECUTE format('CREATE OR REPLACE TRIGGER distlock_statement BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s
      FOR EACH STATEMENT EXECUTE FUNCTION {schema}.distlock_require(%L)', part, name);
  END LOOP;
  IF each_row OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = target AND tgname = 'distlock_row') THEN
    EXECUTE format('CREATE OR REPLACE TRIGGER distlock_row BEFORE INSERT OR UPDATE OR DELETE ON %s
      FOR EACH ROW EXECUTE FUNCTION {schema}.distlock_require(%L)', target, name);
  END IF;
  RETURN target;
END $$;

-- Undoes distlock_protect.
CREATE OR REPLACE FUNCTION {schema}.distlock_unprotect(target regclass)
RETURNS regclass LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $$
DECLARE
  part regclass;
BEGIN
  EXECUTE format('DROP TRIGGER IF EXISTS distlock_row ON %s', target);
  FOR part IN SELECT {schema}.distlock_family(target) LOOP
    EXECUTE format('DROP TRIGGER IF EXISTS distlock_statement ON %s', part);
  END LOOP;
  RETURN target;
END $$;

PERFORM set_config('search_path', caller_path, true);
END $distlock$;
