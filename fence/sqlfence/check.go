package sqlfence

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// Check verifies that the guard's table and the connection's settings neither lose acknowledged
// floors nor let a write escape the comparison. Call it at startup. It checks the table, its column
// types, engine, partitions, triggers, rules and views, and the durability settings, and returns one
// joined error per problem, each with its remedy.
//
// Check sees only the current settings of one session and the objects visible to its user. It cannot
// see replicas or backups. It accepts every isolation level, because the guard is correct at all of
// them. If a frozen holder could block its successor, Check logs the remedy with log/slog, and still succeeds.
func (g *Guard) Check(ctx context.Context) error {
	columns := []string{"floor", "admission"}
	if g.dialect == PostgreSQL {
		columns = columns[:1]
	}
	if err := inspect(ctx, g.db, g.dialect, g.name, "id", columns, true); err != nil {
		return err
	}
	if err := g.logBlocking(ctx); err != nil {
		return fmt.Errorf("sqlfence: the check itself failed: %w", results.Filter(ctx, err))
	}
	return nil
}

// Check is like Guard.Check for the column and its table.
func (c Column) Check(ctx context.Context, db *sql.DB) error {
	if err := c.validate(); err != nil {
		return err
	}
	table, err := c.Dialect.parseName(c.Table)
	if err != nil {
		return err
	}
	return inspect(ctx, db, c.Dialect, table, c.Key, []string{c.Floor}, false)
}

// inspection holds the state of one call to Check.
type inspection struct {
	context.Context
	conn   *sql.Conn
	d      Dialect
	table  name
	key    string   // the key column, spelled as in the catalog
	floors []string // the numeric columns, spelled as in the catalog
	names  []string // the table and its partitions, spelled as in the catalog
	own    bool     // the table is a Guard's own table
	faults []error
}

func inspect(ctx context.Context, db *sql.DB, d Dialect, table name, key string, floors []string, own bool) error {
	conn, err := db.Conn(ctx)
	if err != nil {
		return results.Filter(ctx, err)
	}
	defer conn.Close()
	in := &inspection{Context: ctx, conn: conn, d: d, table: table, key: d.catalogName(key), own: own, names: []string{d.catalogName(table.last)}}
	for _, f := range floors {
		f = d.catalogName(f)
		if d != PostgreSQL {
			f = strings.ToLower(f) // column names are case-insensitive
		}
		in.floors = append(in.floors, f)
	}
	switch d {
	case PostgreSQL:
		err = in.postgreSQL()
	case MySQL:
		err = in.mySQL()
	default:
		err = in.sqlite()
	}
	if err != nil {
		in.fault("the check itself failed: %w", results.Filter(ctx, err))
	}
	return errors.Join(in.faults...)
}

func (in *inspection) fault(format string, args ...any) {
	in.faults = append(in.faults, fmt.Errorf("sqlfence: "+format, args...))
}

// rows runs a query and calls each for every row, with the columns as strings.
func (in *inspection) rows(query string, args []any, each func(row []string)) error {
	rows, err := in.conn.QueryContext(in, query, args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return err
	}
	for rows.Next() {
		values, to := make([]sql.NullString, len(columns)), make([]any, len(columns))
		for i := range values {
			to[i] = &values[i]
		}
		if err := rows.Scan(to...); err != nil {
			return err
		}
		texts := make([]string, len(values))
		for i, v := range values {
			texts[i] = v.String
		}
		each(texts)
	}
	return rows.Err()
}

// columns checks the numeric columns. found maps each column name to its type and to "generated",
// "not null" or "".
func (in *inspection) columns(found map[string][2]string, wide func(kind string) bool, want string) {
	for _, f := range in.floors {
		switch c, ok := found[f]; {
		case !ok:
			in.fault("%s has no column %s; add it as %s NOT NULL DEFAULT 0", in.table, f, want)
		case !wide(c[0]):
			in.fault("column %s of %s is %s, which cannot hold every token; change its type to %s", f, in.table, c[0], want)
		case c[1] == "generated":
			in.fault("column %s of %s is generated, so it cannot store a floor; make it %s NOT NULL DEFAULT 0", f, in.table, want)
		case c[1] != "not null":
			in.fault("column %s of %s may be NULL, which is not a valid floor; make it NOT NULL DEFAULT 0", f, in.table)
		}
	}
}

// isWideDecimal reports whether kind is a decimal type that can hold every token (16 digits).
func isWideDecimal(kind string) bool {
	var digits, fraction int
	for _, form := range []string{"numeric(%d,%d)", "decimal(%d,%d)"} {
		if n, _ := fmt.Sscanf(kind, form, &digits, &fraction); n == 2 {
			return digits-fraction >= 16
		}
	}
	return false
}

// setting reports a problem if a setting has one of the bad values.
func (in *inspection) setting(name, value, harm, want string, bad ...string) {
	for _, b := range bad {
		if strings.EqualFold(value, b) {
			in.fault("%s is %s: %s; set it to %s", name, value, harm, want)
		}
	}
}

const (
	lostCommits = "a crash may lose acknowledged commits and their floors"
	noKey       = "no unique key on the column %s alone, so two rows could have two floors; add one"
	ownTrigger  = "trigger %s on %s may change or discard floors; drop it"
	trigger     = "trigger %s on %s sets the column %s; only the guard may set it"
)

func (in *inspection) postgreSQL() error {
	return in.rows(postgresqlCheck, []any{in.table.String(), in.key, in.floors[0], in.own}, func(r []string) {
		if fault, trigger, source, tables := r[0], r[1], r[2], r[3]; fault == "" {
			in.names = strings.Split(tables, "\n")
			in.trigger(trigger, source)
		} else {
			in.fault("%s", fault)
		}
	})
}

// trigger checks a trigger's source. On a Column's table, a trigger that maintains a timestamp is
// fine, but one that sets the floor is not. A Guard's own table must have no triggers.
func (in *inspection) trigger(name, text string) {
	switch {
	case in.own:
		in.fault(ownTrigger, name, in.table)
	case triggerSetsColumn(text, in.names, in.floors[0]):
		in.fault(trigger, name, in.table, in.floors[0])
	}
}

// setsColumn is the regular expression used by triggerSetsColumn. The Python client shares it.
//
//go:embed sets_column.regexp
var setsColumn string

// comment matches an SQL comment, or a string or quoted name, inside which no comment can start.
var comment = regexp.MustCompile(`(?s)'[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/`)

// triggerSetsColumn reports whether a trigger's source sets the column, either in the NEW row or
// through an UPDATE or upsert on one of the tables. A table name that is computed at run time is
// assumed to be one of them.
func triggerSetsColumn(text string, tables []string, column string) bool {
	text = comment.ReplaceAllStringFunc(text, func(s string) string {
		if s[0] == '-' || s[0] == '/' {
			return " "
		}
		return s
	})
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = regexp.QuoteMeta(t)
	}
	return regexp.MustCompile(strings.NewReplacer("{column}", regexp.QuoteMeta(column), "{tables}", strings.Join(names, "|")).Replace(strings.TrimSpace(setsColumn))).MatchString(text)
}

func (in *inspection) mySQL() error {
	var autocommit, flush, binlog, syncBinlog int
	var mode, completion string
	if err := in.conn.QueryRowContext(in, "SELECT @@autocommit, @@completion_type, @@sql_mode, @@innodb_flush_log_at_trx_commit, @@log_bin, @@sync_binlog").
		Scan(&autocommit, &completion, &mode, &flush, &binlog, &syncBinlog); err != nil {
		return err
	}
	in.setting("completion_type", completion, "each commit starts a new transaction, so a standalone statement and its floor are not committed", "NO_CHAIN", "CHAIN", "1")
	in.setting("completion_type", completion, "each commit closes the connection", "NO_CHAIN", "RELEASE", "2")
	if autocommit == 0 {
		in.fault("autocommit is 0: a standalone statement and its floor are not committed; set it to 1")
	}
	if !strings.Contains(mode, "STRICT_TRANS_TABLES") && !strings.Contains(mode, "STRICT_ALL_TABLES") {
		in.fault("sql_mode is not strict: out-of-range numbers, including floors, are silently clamped; add STRICT_TRANS_TABLES to it")
	}
	if flush != 1 && flush != 3 { // 3 is specific to MariaDB and syncs more often than 1
		in.fault("innodb_flush_log_at_trx_commit is %d: %s; set it to 1", flush, lostCommits)
	}
	if binlog != 0 && syncBinlog != 1 {
		in.fault("sync_binlog is %d: a replica or a restored backup may lack acknowledged commits and their floors; set it to 1", syncBinlog)
	}
	if err := in.rows("SHOW GLOBAL VARIABLES WHERE variable_name IN ('innodb_flush_method', 'innodb_doublewrite')", nil, func(r []string) {
		in.setting(r[0], r[1], lostCommits, "its default", "nosync", "littlesync", "OFF", "0", "DETECT_ONLY")
	}); err != nil {
		return err
	}
	schema := sql.NullString{String: in.d.catalogName(in.table.schema), Valid: in.table.schema != ""}
	table := in.d.catalogName(in.table.last)
	var kind string
	var engine sql.NullString
	err := in.conn.QueryRowContext(in, "SELECT table_type, engine FROM information_schema.tables WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ?", schema, table).Scan(&kind, &engine)
	if errors.Is(err, sql.ErrNoRows) {
		in.fault("there is no table %s visible to this user; create it, or qualify the name with its database", in.table)
		return nil
	}
	if err != nil {
		return err
	}
	if kind != "BASE TABLE" && kind != "SYSTEM VERSIONED" {
		in.fault("%s is a view or similar object, whose rows are locked elsewhere; use the underlying table", in.table)
		return nil
	}
	if !strings.EqualFold(engine.String, "InnoDB") {
		in.fault("%s uses the %s engine, which lacks the transactions that the guard needs; run ALTER TABLE %s ENGINE=InnoDB", in.table, engine.String, in.table)
	}
	found := map[string][2]string{}
	if err := in.rows("SELECT LOWER(column_name), LOWER(column_type), CASE WHEN REPLACE(extra, 'DEFAULT_GENERATED', '') LIKE '%GENERATED%' THEN 'generated' WHEN is_nullable = 'NO' THEN 'not null' END FROM information_schema.columns WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ?",
		[]any{schema, table}, func(r []string) { found[r[0]] = [2]string{r[1], r[2]} }); err != nil {
		return err
	}
	in.columns(found, func(kind string) bool { return strings.HasPrefix(kind, "bigint") || isWideDecimal(kind) }, "BIGINT")
	var keys int
	if err := in.conn.QueryRowContext(in, "SELECT COUNT(*) FROM (SELECT index_name FROM information_schema.statistics WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? AND non_unique = 0 "+
		"GROUP BY index_name HAVING COUNT(*) = 1 AND MAX(column_name) = ? AND MAX(sub_part) IS NULL) k", schema, table, in.key).Scan(&keys); err != nil {
		return err
	}
	if keys == 0 {
		in.fault("%s has "+noKey, in.table, in.key)
	}
	return in.rows("SELECT trigger_name, action_statement FROM information_schema.triggers WHERE event_object_schema = COALESCE(?, DATABASE()) AND event_object_table = ? AND event_manipulation <> 'DELETE'",
		[]any{schema, table}, func(r []string) { in.trigger(r[0], r[1]) })
}

func (in *inspection) sqlite() error {
	schema := in.table.schema
	if schema == "" {
		schema = "main"
	}
	var synchronous, timeout, uncommitted int
	var journal string
	for pragma, to := range map[string]any{schema + ".synchronous": &synchronous, "busy_timeout": &timeout, schema + ".journal_mode": &journal, "read_uncommitted": &uncommitted} {
		if err := in.conn.QueryRowContext(in, "PRAGMA "+pragma).Scan(to); err != nil {
			return err
		}
	}
	// With a rollback journal, a transaction commits by deleting the journal, and only EXTRA syncs
	// that deletion. After a power failure the journal could reappear and undo the commit.
	least, name := 3, "EXTRA, or PRAGMA journal_mode to WAL"
	if strings.EqualFold(journal, "wal") {
		least, name = 2, "FULL"
	}
	if synchronous < least {
		in.fault("PRAGMA synchronous is %d: %s; set it to %s", synchronous, lostCommits, name)
	}
	in.setting("PRAGMA journal_mode", journal, lostCommits+", or corrupt the file", "WAL or DELETE", "off", "memory")
	if timeout == 0 {
		in.fault("PRAGMA busy_timeout is 0: concurrent writes fail instead of waiting; set it to a few seconds")
	}
	if uncommitted != 0 {
		in.fault("PRAGMA read_uncommitted is on: reads may see data that is later rolled back; set it to 0")
	}
	var kind string
	table := in.d.catalogName(in.table.last)
	err := in.conn.QueryRowContext(in, "SELECT type FROM "+schema+".sqlite_master WHERE lower(name) = lower(?) AND type IN ('table', 'view')", table).Scan(&kind)
	if errors.Is(err, sql.ErrNoRows) {
		in.fault("there is no table %s; create it", in.table)
		return nil
	}
	if err != nil {
		return err
	}
	if kind == "view" {
		in.fault("%s is a view, whose triggers hide what a statement does; use the underlying table", in.table)
		return nil
	}
	found := map[string][2]string{}
	var primary []string
	if err := in.rows(`SELECT lower(name), type, CASE WHEN hidden > 1 THEN 'generated' WHEN "notnull" THEN 'not null' END, pk FROM pragma_table_xinfo(?, ?)`, []any{table, in.d.catalogName(schema)}, func(r []string) {
		found[r[0]] = [2]string{r[1], r[2]}
		if r[3] != "0" {
			primary = append(primary, r[0])
		}
	}); err != nil {
		return err
	}
	in.columns(found, func(kind string) bool { return strings.Contains(strings.ToUpper(kind), "INT") }, "INTEGER")
	unique := len(primary) == 1 && strings.EqualFold(primary[0], in.key)
	if err := in.rows(`SELECT MAX(c.name), COUNT(*) FROM pragma_index_list(?1, ?2) i JOIN pragma_index_info(i.name, ?2) c WHERE i."unique" AND NOT i.partial GROUP BY i.name`,
		[]any{table, in.d.catalogName(schema)}, func(r []string) { unique = unique || r[1] == "1" && strings.EqualFold(r[0], in.key) }); err != nil {
		return err
	}
	if !unique {
		in.fault("%s has "+noKey, in.table, in.key)
	}
	return in.rows("SELECT name, sql FROM "+schema+".sqlite_master WHERE type = 'trigger' AND lower(tbl_name) = lower(?) UNION ALL SELECT name, sql FROM temp.sqlite_master WHERE type = 'trigger' AND lower(tbl_name) = lower(?)",
		[]any{table, table}, func(r []string) { in.trigger(r[0], r[1]) })
}
