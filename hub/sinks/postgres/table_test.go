package postgres

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/internal/testkit/pgtest"
)

// TestServer has all tests that need PostgreSQL, so that they share one server.
func TestServer(t *testing.T) {
	server := pgtest.ForTest(t)
	must(t, server.CreateDatabase("shop"))
	for _, c := range []struct {
		name string
		run  func(fixture)
	}{
		{"rows", testRows},
		{"backlog", testBacklog},
		{"exports", testExports},
		{"names", testNames},
		{"writers", testWriters},
		{"deletions", testDeletions},
		{"late rows", testLateRows},
		{"refusals", testRefusals},
		{"casts", testCasts},
		{"long values", testLongValues},
		{"refill", testRefill},
		{"lookups", testLookUp},
		{"lookups in partitions", testLookUpInPartitions},
		{"tally", testTally},
		{"tally of changes", testTallyOfChanges},
		{"signed rows", testRecordDeleted},
		{"hidden rows", testHiddenRows},
		{"triggers", testTriggers},
		{"constraints", testConstraints},
		{"shapes", testShapes},
		{"partitions", testPartitions},
		{"duplicates", testDuplicates},
		{"late deduplication", testLateDeduplication},
		{"edited time", testEditedTime},
		{"refused duplicates", testRefusedDuplicates},
		{"index remedies", testIndexRemedies},
		{"index build", testIndexBuild},
		{"index time limits", testIndexTimeLimits},
		{"default index", testDefaultIndex},
		{"default index of a large table", testDefaultIndexOfALargeTable},
		{"default index with narrow rights", testDefaultIndexWithNarrowRights},
		{"search cost", testSearchCost},
		{"quotes", testQuotes},
		{"sessions", testSessions},
		{"prepared statements", testPrepared},
		{"rights", testRights},
		{"periods", testPeriods},
		{"old periods", testOldPeriods},
		{"refused periods", testRefusedPeriods},
		{"published periods", testPublishedPeriods},
		{"records", testRecords},
		{"recorded copies", testRecordedCopies},
		{"records' rights", testRecordsRights},
		{"records' faults", testRecordsFaults},
		{"published records", testPublishedRecords},
		{"records' names", testRecordsNames},
		{"overtaken commit", testOvertakenCommit},
		{"erasure", testErasure},
		{"erasure after unrecorded changes", testErasureAfterUnrecordedChanges},
		{"erasure with narrow rights", testErasureWithNarrowRights},
		{"search", testSearch},
		{"search adopts no untouched row", testSearchAdoptsNoUntouchedRow},
		{"search of added columns", testSearchOfAddedColumns},
		{"renamed schema", testRenamedSchema},
		{"schemas", testSchemas},
		{"hang", testHang},
		{"repairs", testRepairs},
		{"sparkplug", testSparkplug},
		{"recipes", testRecipes},
		{"jsonb", testJSONB},
		{"manual", testManual},
		{"logins", testLogins},
		{"passwords", testPasswords},
		{"tls", testTLS},
		{"topics", testTopicOf},
	} {
		t.Run(c.name, func(t *testing.T) { c.run(fixture{t, server}) })
	}
}

type fixture struct {
	*testing.T
	server *pgtest.Server
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError demands one line that has all the parts and no password.
func wantError(t testing.TB, err error, parts ...string) {
	t.Helper()
	t.Log(err)
	for _, part := range parts {
		if text := fmt.Sprint(err); !strings.Contains(text, part) || strings.Contains(text, "\n") || strings.Contains(text, pgtest.Password) {
			t.Errorf("got the error %q, want one with %q", text, part)
		}
	}
}

// sql runs a script as the superuser.
func (f fixture) sql(script, want string) {
	f.Helper()
	got, err := f.server.SQL("shop", script)
	must(f, err)
	if got != want {
		f.Fatalf("%s:\ngot  %s\nwant %s", script, got, want)
	}
}

// writer uses a table as a sink does.
type writer struct {
	*Table
	ctx      context.Context
	position sink.Position
	events   []sink.Event // for the next commit
	stored   []sink.Event // by the last one
}

func (f fixture) writer(o Options) *writer {
	f.Helper()
	if o.URL == "" {
		o.URL = f.server.URL("shop")
	}
	table, err := New(o)
	must(f, err)
	f.Cleanup(table.Close)
	return &writer{Table: table, ctx: f.Context()}
}

func (w *writer) open() (err error) {
	for range 200 {
		if w.position, w.events, err = w.Open(w.ctx); !errors.Is(err, errBuilding) {
			break
		}
	}
	return err
}

func (w *writer) write(rows ...sink.Row) error {
	b := &sink.Batch{Rows: rows, Events: w.events, Position: w.position}
	b.Position.Stream, b.Position.Time = "SALES", morning.Add(time.Hour)
	if len(rows) > 0 {
		b.Position.Sequence = rows[len(rows)-1].Seq
	}
	p, err := w.Commit(w.ctx, b)
	if err == nil {
		w.position, w.events, w.stored = p, nil, b.Events
	}
	return err
}

func (w *writer) openAndWrite(rows ...sink.Row) error {
	if err := w.open(); err != nil {
		return err
	}
	return w.write(rows...)
}

var morning = time.Date(2010, 12, 1, 8, 26, 0, 0, time.UTC)

func row(seq uint64, payload string) sink.Row {
	r := sink.Row{Time: morning.Add(time.Duration(seq) * time.Second), Subject: "pos", Payload: []byte(payload), Seq: seq, Stored: morning}
	r.JSON = sink.ValidJSONB(r.Payload)
	binary.BigEndian.PutUint64(r.ID[8:], seq)
	return r
}

func testRows(f fixture) {
	w := f.writer(Options{Table: "sales"})
	if p, err := w.Peek(w.ctx); err != nil || p.Stream != "" {
		f.Fatalf("an empty database has the position %v, %v", p, err)
	}
	f.sql("SELECT to_regclass('sales')", "")
	must(f, w.open())
	first := row(1, `{"price":2.55}`)
	first.Edge, first.Subject, first.Headers = "O'Hara", `a."{b}",\x00`, []byte(`{"K":"');--"}`)
	first.Time = time.Date(1969, 1, 2, 3, 4, 5, 678901999, time.UTC)
	w.position.State.Identity, w.position.Account, w.position.Missed = "\x00'", "A", 3
	w.events = []sink.Event{{Time: morning, Kind: sink.Gap, First: 5, Last: 1 << 63, Count: 3, Text: `it's "gone"`}}
	must(f, w.write(first, first, row(2, "\x00\xff"), row(3, "")))
	must(f, w.write(first, row(4, "null")))
	must(f, w.write())
	f.sql("SELECT * FROM sales WHERE seq = 1",
		`1969-01-02 03:04:05.678901+00|00000000-0000-0000-0000-000000000001|O'Hara|a."{b}",\x00|{"price": 2.55}||{"K": "');--"}|1|2010-12-01 08:26:00+00`)
	f.sql("SELECT data, raw FROM sales WHERE edge IS NULL AND headers IS NULL ORDER BY seq", "|\\x00ff\n|\\x\nnull|")
	f.sql("SELECT * FROM petiole_sink_events WHERE name = 'sales'", `sales|2010-12-01 08:26:00+00|gap|5|9223372036854775808|3|it's "gone"`)
	p, err := f.writer(Options{Table: "sales"}).Peek(w.ctx)
	p.Time = p.Time.UTC()
	if err != nil || !reflect.DeepEqual(p, w.position) || p.Counts != (sink.Counts{Written: 2, Raw: 2, Repeated: 2, Missed: 3}) {
		f.Fatalf("stored %+v, %v; committed %+v", p, err, w.position)
	}
}

// The third batch has a repeat when the table no longer expects one.
func testBacklog(f fixture) {
	w := f.writer(Options{Table: "backlog"})
	must(f, w.open())
	for _, first := range []uint64{1, largeBatch + 1, 2 * largeBatch} {
		var rows []sink.Row
		for i := range uint64(largeBatch) {
			rows = append(rows, row(first+i, "1"))
		}
		must(f, w.write(rows...))
	}
	f.sql("SELECT (SELECT count(*) FROM backlog), written, repeated FROM petiole_sinks WHERE name = 'backlog'", "2999|2999|1")
}

// A large value that is written again gets a new ID in the TOAST table.
func testExports(f fixture) {
	w := f.writer(Options{Table: "fleet"})
	must(f, w.open())
	var marks []string
	for range 1000 {
		marks = append(marks, rand.Text())
	}
	w.position.Exports = fmt.Appendf(nil, `"%s"`, strings.Join(marks, ""))
	must(f, w.write(row(1, "1")))
	toast, err := f.server.SQL("shop", "SELECT reltoastrelid::regclass FROM pg_class WHERE oid = 'petiole_sinks'::regclass")
	must(f, err)
	query := "SELECT max(chunk_id) FROM " + toast
	id, err := f.server.SQL("shop", query)
	must(f, err)
	must(f, w.write(row(2, "2")))
	must(f, w.openAndWrite(row(3, "3")))
	f.sql(query, id)
	if !strings.Contains(string(w.position.Exports), marks[999]) {
		f.Errorf("the position has %.80s", w.position.Exports)
	}
}

func testNames(f fixture) {
	const schema = `S"; --{table}`
	f.sql("CREATE SCHEMA "+quoteName(schema)+" AUTHORIZATION petiole", "")
	for _, name := range []string{`a"; DROP TABLE b; --`, "{positions}", `it's $1 \`, "locked", "p", "A.b", strings.Repeat("€", 21)} {
		w := f.writer(Options{Schema: schema, Table: name, Deduplicate: true})
		must(f, w.openAndWrite(sale(1, "a", "1")))
		must(f, w.openAndWrite(row(2, "2"), sale(3, "a", "1")))
		f.sql("SELECT count(*) FROM "+w.qualify(name), "2")
	}
}

// Each writer writes rows of its own, so the key cannot hide a second winner.
func testWriters(f fixture) {
	f.sql("CREATE SCHEMA race AUTHORIZATION petiole", "")
	var group sync.WaitGroup
	must(f, f.writer(Options{Schema: "race", Table: "t"}).open())
	for i := range 3 {
		w := f.writer(Options{Schema: "race", Table: "t"})
		group.Go(func() {
			for w.open() == nil && w.position.Sequence < 30 {
				r := row(w.position.Sequence+1, "1")
				r.ID[0] = byte(i)
				w.events = []sink.Event{{Kind: sink.Gap}}
				if err := w.write(r); err != nil && !errors.Is(err, sink.ErrConflict) {
					f.Error(err)
					return
				}
			}
		})
	}
	group.Wait()
	f.sql("SELECT count(*), count(DISTINCT seq) FROM race.t; SELECT count(*) FROM race.petiole_sink_events; SELECT written FROM race.petiole_sinks", "30|30\n30\n30")
}

func testDeletions(f fixture) {
	w := f.writer(Options{Table: "lost"})
	refill := func(script string) {
		f.Helper()
		f.sql(script, "")
		if w.write() == nil {
			f.Fatalf("a commit did not notice %s", script)
		}
		must(f, w.open())
		if w.position.Stream != "" || w.position.Sequence != 0 {
			f.Fatalf("after %s the position is %+v", script, w.position)
		}
		must(f, w.write(row(1, "1"), row(2, "2")))
		f.sql("SELECT count(*) FROM lost", "2")
	}
	must(f, w.openAndWrite(row(1, "1"), row(2, "2")))
	refill("DROP TABLE lost")
	refill("DROP TABLE petiole_sinks")

	f.sql("DELETE FROM lost WHERE seq = 1", "") // removing old rows is no loss
	must(f, w.write())
	f.sql("TRUNCATE lost", "")
	if err := w.write(row(3, "3")); !errors.Is(err, sink.ErrConflict) {
		f.Fatalf("a commit into an emptied table: %v", err)
	}
	must(f, w.open())
	if len(w.events) != 1 || w.events[0].Kind != sink.Missing {
		f.Fatalf("events: %v", w.events)
	}
	must(f, w.write())
	must(f, w.openAndWrite())
	f.sql("SELECT kind FROM petiole_sink_events WHERE name = 'lost'", "refill\nmissing")
	refill("DELETE FROM petiole_sinks WHERE name = 'lost'")
}

// The last batch is older than all other rows.
func testLateRows(f fixture) {
	for i, c := range []struct {
		create, script string
		events         int
	}{
		{"", "DELETE FROM T WHERE time < '2010-12-01'", 0},
		{"CREATE TABLE T" + rowsShape.definition() + "PARTITION BY RANGE (time); CREATE TABLE T_old PARTITION OF T DEFAULT;" +
			"CREATE TABLE T_new PARTITION OF T FOR VALUES FROM ('2010-12-01') TO (MAXVALUE)", "DROP TABLE T_old", 0},
		{"", "CREATE TEMP TABLE backup AS SELECT * FROM T WHERE seq < 3; TRUNCATE T; INSERT INTO T SELECT * FROM backup", 1},
		{"", "DELETE FROM T WHERE time < '2010-12-01'; UPDATE T SET edge = 'booked'", 0},
		{"", "DELETE FROM T WHERE seq > 1", 1},
		{"", "CREATE TABLE T_copy (LIKE T INCLUDING ALL); INSERT INTO T_copy SELECT * FROM T WHERE seq < 3; GRANT ALL ON T_copy TO petiole;" +
			"DROP TABLE T; ALTER TABLE T_copy RENAME TO T;", 1},
	} {
		name := fmt.Sprint("late", i)
		named := strings.NewReplacer(" T_", " "+name+"_", " T ", " "+name+" ", " T;", " "+name+";")
		f.sql("SET ROLE petiole;"+named.Replace(c.create), "")
		w, late := f.writer(Options{Table: name}), row(3, "3")
		late.Time = morning.AddDate(-1, 0, 0)
		must(f, w.openAndWrite(row(1, "1"), row(2, "2")))
		must(f, w.write(late))
		f.sql(named.Replace(c.script), "")
		must(f, w.open())
		if len(w.events) != c.events {
			f.Errorf("after %s: %v", c.script, w.events)
		}
		must(f, w.write(row(4, "4")))
	}
}

func testRefusals(f fixture) {
	w := f.writer(Options{Table: "typed"})
	must(f, w.open())
	f.sql("ALTER TABLE typed ADD n int GENERATED ALWAYS AS ((data->>'n')::int) STORED, ADD CONSTRAINT small CHECK (n < 10)", "")
	deep := row(4, strings.Repeat("[", 200_000)+strings.Repeat("]", 200_000))
	deep.JSON = true
	rows := []sink.Row{row(1, `{"n":1}`), row(2, `{"n":"x"}`), row(3, `{"n":3}`), deep, row(5, `{"n":50}`)}
	wantError(f, w.write(rows...), "message 5", `"small"`, "constraint")
	f.sql("ALTER TABLE typed DROP CONSTRAINT small; SELECT count(*) FROM typed", "0")
	must(f, w.openAndWrite(rows...))
	f.sql("SELECT n, length(raw) FROM typed ORDER BY seq", "1|\n|9\n3|\n|400000\n50|")
	f.sql("SELECT kind, first, last, count, text ~ 'SQLSTATE' FROM petiole_sink_events WHERE name = 'typed'", "refused|2|4|2|t")
	if w.position.Counts != (sink.Counts{Written: 3, Raw: 2}) || len(w.stored) != 1 {
		f.Fatal(w.position.Counts, w.stored)
	}
	must(f, w.write(row(6, `{"n":"x"}`)))
	f.sql("SELECT count(*) FROM petiole_sink_events WHERE name = 'typed'", "1")
	if latest := w.position.State.Latest; len(latest) != 1 || latest[0].Count != 3 {
		f.Error(latest)
	}
	f.sql("SET ROLE petiole; ALTER TABLE typed ADD nr smallserial; ALTER SEQUENCE typed_nr_seq RESTART 32767", "")
	wantError(f, w.write(row(7, "7"), row(8, "8")), "typed_nr_seq", "larger type")
}

// tsquery refuses a value with a syntax error.
func testCasts(f fixture) {
	w := f.writer(Options{Table: "casts"})
	must(f, w.open())
	f.sql("ALTER TABLE casts ADD q tsquery GENERATED ALWAYS AS ((data->>'q')::tsquery) STORED", "")
	rows := []sink.Row{row(1, `{"q":"a & b"}`)}
	for seq := range uint64(200) {
		rows = append(rows, row(seq+2, `{"q":"a & & b"}`))
	}
	must(f, w.write(append(rows, rows[1])...))
	if w.position.Counts != (sink.Counts{Written: 1, Raw: 200, Repeated: 1}) {
		f.Fatal(w.position.Counts)
	}
	f.sql("ALTER TABLE casts ADD CHECK (raw IS NULL) NOT VALID", "")
	wantError(f, w.write(row(300, "1"), row(301, `{"q":"&"}`)), "message 301:", "constraint")
}

// An entry of an index has at most 2,704 bytes.
func testLongValues(f fixture) {
	w := f.writer(Options{Table: "long"})
	must(f, w.open())
	f.sql("CREATE INDEX ON long (subject); CREATE INDEX ON long (((headers->>'N')::int))", "")
	rows := []sink.Row{row(1, "1"), row(2, "2"), row(3, "x")}
	for len(rows[0].Subject) < 6000 {
		rows[0].Subject += rand.Text()
	}
	rows[2].Headers = []byte(`{"N":"x"}`)
	must(f, w.write(rows...))
	f.sql("SELECT length(subject), length(headers->>'Petiole-Subject'), headers->>'Petiole-Headers' FROM long ORDER BY seq",
		fmt.Sprintf("255|%d|\n3||\n3|3|%s", len(rows[0].Subject), rows[2].Headers))
	f.sql("SELECT kind, count FROM petiole_sink_events WHERE name = 'long'", "refused|2")
}

func testRefill(f fixture) {
	must(f, f.writer(Options{Table: "former"}).openAndWrite(row(1, "1"), row(2, "2")))
	f.sql("ALTER TABLE former RENAME TO renamed", "")
	w := f.writer(Options{Table: "renamed"})
	for _, seq := range []uint64{1, 2, 1} {
		must(f, w.openAndWrite(row(seq, "1")))
	}
	f.sql("DELETE FROM renamed WHERE seq = 2", "")
	must(f, w.openAndWrite())
	f.sql("SELECT kind, last FROM petiole_sink_events WHERE name = 'renamed'", "refill|2\nmissing|1")
	f.sql("SET client_min_messages = error; CREATE PUBLICATION everything FOR ALL TABLES;"+
		"UPDATE petiole_sink_events SET name = 'new' WHERE name = 'renamed'; DROP PUBLICATION everything", "")
}

// drain writes rows in batches of the table's size. It returns the error of its last attempt.
func (w *writer) drain(rows ...sink.Row) (err error) {
	for range 2 * len(rows) {
		rest := rows[w.position.Sequence:]
		err = w.openAndWrite(rest[:min(len(rest), w.Limits().Rows)]...)
	}
	return err
}

// The trigger drops the first row, and times out at a statement's second row.
func testTriggers(f fixture) {
	w := f.writer(Options{Table: "slow"})
	must(f, w.open())
	f.sql(`CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			IF current_setting('test.busy', true) = 'yes' THEN RAISE query_canceled; END IF;
			PERFORM set_config('test.busy', 'yes', true);
			IF new.seq = 1 THEN RETURN NULL; END IF;
			RETURN new;
		END $$;
		CREATE TRIGGER slow BEFORE INSERT ON slow FOR EACH ROW EXECUTE FUNCTION slow()`, "")
	must(f, w.drain(row(1, "1"), row(2, "2"), row(3, "3"), row(4, "4")))
	f.sql("SELECT count(*) FROM slow; SELECT count(*) FROM petiole_sink_events WHERE name = 'slow'", "3\n0")
	for range growAfter {
		w.resize(1, nil)
	}
	if n := w.Limits().Rows; n != 2 {
		f.Errorf("batches have grown to %d rows", n)
	}
}

func testConstraints(f fixture) {
	w := f.writer(Options{Table: "receipts"})
	must(f, w.open())
	f.sql("ALTER TABLE receipts ADD UNIQUE (data) DEFERRABLE INITIALLY DEFERRED", "")
	rows := []sink.Row{row(1, "1"), row(2, "2"), row(3, "1")}
	wantError(f, w.write(rows...), "message 3:")
	if refused, ok := errors.AsType[*sink.RowError](w.drain(rows...)); !ok || refused.Seq != 3 {
		f.Errorf("the error is %v", refused)
	}
}

func testShapes(f fixture) {
	f.sql("SET ROLE petiole; CREATE TABLE other (time timestamptz(0), id int);"+
		"CREATE TABLE keyless"+shape{columns: rowsShape.columns}.definition()+";"+
		"CREATE TABLE parted"+rowsShape.definition()+"PARTITION BY RANGE (time)", "")
	wantError(f, f.writer(Options{Table: "other"}).open(), "another shape", "not timestamp(0)", "id uuid (not integer)", "data jsonb")
	for _, o := range []Options{{Table: "keyless"}, {Schema: "absent", Table: "t"}} {
		w := f.writer(o)
		err := w.openAndWrite()
		wantError(f, err, "run CREATE")
		_, remedy, _ := strings.Cut(fmt.Sprint(err), "run ")
		f.sql(remedy, "")
		must(f, w.openAndWrite(row(1, "1")))
	}
	w := f.writer(Options{Table: "parted"})
	wantError(f, w.openAndWrite(row(1, "1")), "message 1", "no partition", "DEFAULT")
	f.sql("CREATE TABLE rest PARTITION OF parted DEFAULT", "")
	must(f, w.openAndWrite(row(1, "1")))
}

// Another session holds a lock on an old partition.
func testPartitions(f fixture) {
	f.sql("SET ROLE petiole; CREATE TABLE days"+rowsShape.definition()+"PARTITION BY RANGE (time);"+
		"CREATE TABLE days_old PARTITION OF days FOR VALUES FROM (MINVALUE) TO ('2010-01-01');"+
		"CREATE TABLE days_new PARTITION OF days FOR VALUES FROM ('2010-01-01') TO (MAXVALUE)", "")
	w, other := f.writer(Options{URL: f.server.URL("shop") + "?options=-c%20lock_timeout%3D1s", Table: "days"}), f.writer(Options{Table: "days"})
	must(f, w.openAndWrite())
	must(f, other.connect(f.Context()))
	must(f, other.conn.Exec(f.Context(), "BEGIN; LOCK days_old").Close())
	must(f, w.write(row(1, "1")))
	must(f, w.openAndWrite(row(2, "2")))
	must(f, w.write(row(2, "2")))
	must(f, w.write())
	_, err := w.Peek(w.ctx)
	must(f, err)
}

// Viewers see errors and events, but may not read messages.
func testQuotes(f fixture) {
	const card = "4111 1111"
	for i, change := range []string{
		"ALTER TABLE %s ADD card bigint GENERATED ALWAYS AS ((data->>'card')::bigint) STORED",
		"ALTER TABLE %s ADD CHECK ((data->>'card')::regclass IS NULL)",
		"CREATE TRIGGER t BEFORE INSERT ON %s FOR EACH ROW EXECUTE FUNCTION quote('P0001')",
		"CREATE TRIGGER t BEFORE INSERT ON %s FOR EACH ROW EXECUTE FUNCTION quote('23514')",
		"CREATE TRIGGER t BEFORE INSERT ON %s FOR EACH ROW EXECUTE FUNCTION quote('42501')",
	} {
		w := f.writer(Options{Table: fmt.Sprint("quotes", i)})
		must(f, w.open())
		f.sql("CREATE OR REPLACE FUNCTION quote() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE '%', new.data USING ERRCODE = tg_argv[0]; END $$;"+
			fmt.Sprintf(change, w.options.Table), "")
		err := w.write(row(1, `{"card":"`+card+`"}`))
		if said := fmt.Sprint(err, w.position.State.Latest); strings.Contains(said, card) || !strings.Contains(said, "SQLSTATE") {
			f.Errorf("after %s: %s", change, said)
		}
	}
}

// The server defaults to serializable, and ends the idle connection.
func testSessions(f fixture) {
	w := f.writer(Options{URL: f.server.URL("shop") + "?options=-c%20default_transaction_isolation%3Dserializable&application_name=idle", Table: "sessions"})
	must(f, w.open())
	f.sql("ALTER TABLE sessions ADD level text DEFAULT current_setting('transaction_isolation')", "")
	const end = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name = 'idle'"
	f.sql(end, "t")
	must(f, w.write(row(1, "1")))
	f.sql(end, "t")
	_, err := w.Peek(w.ctx)
	must(f, err)
	f.sql("SELECT level FROM sessions", "read committed")
}

func testRights(f fixture) {
	f.sql("CREATE USER guest PASSWORD '"+pgtest.Password+"'", "")
	guest := f.writer(Options{URL: strings.Replace(f.server.URL("shop"), pgtest.User, "guest", 1), Table: "theirs"})
	wantError(f, guest.open(), "permission denied", `GRANT USAGE, CREATE ON SCHEMA "public" TO "guest"`)
	must(f, f.writer(Options{Table: "theirs"}).open())
	_, remedy, _ := strings.Cut(fmt.Sprint(guest.open()), "another owner ")
	f.sql(remedy, "")
	must(f, guest.openAndWrite(row(1, "1")))
	f.sql("ALTER TABLE theirs ADD n bigserial", "")
	wantError(f, guest.openAndWrite(row(2, "2")), "USAGE on that sequence")
	f.sql("ALTER TABLE theirs DROP n, ENABLE ROW LEVEL SECURITY", "")
	wantError(f, guest.openAndWrite(row(2, "2")), "CREATE POLICY")
}

// The search_path of the user begins with a schema of its name.
func testSchemas(f fixture) {
	f.sql("CREATE USER moved PASSWORD '"+pgtest.Password+"' IN ROLE petiole; CREATE SCHEMA moved; GRANT ALL ON SCHEMA moved TO moved", "")
	o := Options{URL: strings.Replace(f.server.URL("shop"), pgtest.User, "moved", 1), Table: "kept"}
	w := f.writer(o)
	must(f, w.openAndWrite(row(1, "1")))
	f.sql("REVOKE ALL ON SCHEMA moved FROM moved", "")
	err := f.writer(o).open() // as after a restart
	wantError(f, err, `schema "moved"`)
	_, remedy, _ := strings.Cut(fmt.Sprint(err), ", or ")
	f.sql(remedy, "")
	must(f, w.openAndWrite(row(2, "2")))
	f.sql("ALTER SCHEMA moved RENAME TO away", "")
	wantError(f, w.open(), `schema "away"`)
	f.sql("SET client_min_messages = warning; DROP SCHEMA away CASCADE", "")
	wantError(f, w.open(), `schema "moved"`)
	f.sql("SELECT to_regclass('public.kept')", "")
	o.Schema = "public"
	must(f, f.writer(o).open())
}

func testHang(f fixture) {
	w := f.writer(Options{Table: "hung"})
	must(f, w.open())
	f.server.Pause()
	ctx, cancel := context.WithTimeout(w.ctx, 500*time.Millisecond)
	defer cancel()
	w.ctx = ctx
	wantError(f, w.write(row(1, strings.Repeat("x", 16<<20))), "does not answer") // more than the sockets buffer
	f.server.Resume()
	w.ctx = f.Context()
	must(f, w.openAndWrite(row(1, "1")))
}
