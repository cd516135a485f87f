CREATE TABLE log (what text);
CREATE TABLE owner (id int PRIMARY KEY, ref int, n int CHECK (n < 40), twice int GENERATED ALWAYS AS (n * 2) STORED);
CREATE TABLE item (id int PRIMARY KEY, ref int REFERENCES owner ON DELETE CASCADE ON UPDATE CASCADE, n int NOT NULL);
CREATE TABLE note (id int PRIMARY KEY, ref int REFERENCES item ON DELETE SET NULL DEFERRABLE, n int);
CREATE TABLE part (id int PRIMARY KEY, ref int REFERENCES owner ON DELETE CASCADE ON UPDATE SET NULL, n int) PARTITION BY RANGE (id);
CREATE TABLE low PARTITION OF part FOR VALUES FROM (0) TO (3);
CREATE TABLE high (n int, ref int, id int NOT NULL);
ALTER TABLE part ATTACH PARTITION high FOR VALUES FROM (3) TO (100);
INSERT INTO owner VALUES (1, 1, 1), (2, 1, 2), (3, 2, 3), (4, 2, 4);
INSERT INTO item SELECT id, ref, n FROM owner;
INSERT INTO note VALUES (1, 1, 1), (2, 1, 2), (3, 3, 3);
INSERT INTO part VALUES (1, 1, 1), (2, 2, 2), (3, 1, 3), (4, 2, 4);
CREATE ROLE clerk;
GRANT ALL ON ALL TABLES IN SCHEMA public TO clerk;
ALTER TABLE item ENABLE ROW LEVEL SECURITY;
CREATE POLICY small ON item USING (id <> 2) WITH CHECK (n < (SELECT 12));
ALTER TABLE part ENABLE ROW LEVEL SECURITY;
CREATE POLICY small ON part USING (true) WITH CHECK (n < 14);
CREATE FUNCTION act() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE seen text; r record := coalesce(NEW, OLD);
BEGIN
  EXECUTE format('SELECT (count(*), sum(n)) FROM %I', TG_TABLE_NAME) INTO seen;
  RAISE NOTICE '% % % % % % % % %', TG_NAME, TG_WHEN, TG_OP, TG_TABLE_NAME, OLD, NEW, seen, current_user, pg_trigger_depth();
  CASE TG_ARGV[0]
  WHEN 'tell' THEN NULL;
  WHEN 'log' THEN INSERT INTO log VALUES (concat(TG_NAME, r));
  WHEN 'old' THEN RAISE NOTICE '%', (SELECT array_agg(t::text) FROM moved t);
  WHEN 'new' THEN RAISE NOTICE '%', (SELECT array_agg(id * 100 + n) FROM moved);
  WHEN 'change' THEN r.n := r.n + 10;
  WHEN 'skip' THEN IF r.id % 2 = 0 THEN RETURN NULL; END IF;
  WHEN 'fail' THEN IF r.id = 3 THEN RAISE 'refused'; END IF;
  -- Only once: at a second update PostgreSQL checks the unchanged foreign key, perhaps in the middle of a cascade.
  WHEN 'nest' THEN IF pg_trigger_depth() = 1 THEN UPDATE note SET n = n + 1 WHERE id = 3 AND n = 3; END IF;
  WHEN 'undo' THEN
    BEGIN
      IF pg_trigger_depth() = 1 THEN INSERT INTO note VALUES (50, NULL, 0); RAISE division_by_zero; END IF;
    EXCEPTION WHEN division_by_zero THEN NULL;
    END;
  END CASE;
  IF TG_LEVEL = 'ROW' THEN RETURN r; END IF;
  RETURN NULL;
END $$;
