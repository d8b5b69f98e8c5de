package postgres

import (
	"testing"

	"petiole/hub/sinks/sink"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/pgtest"
)

// writeEach commits the rows from first to last one by one.
func (f fixture) writeEach(w *writer, first, last uint64) {
	f.Helper()
	for seq := first; seq <= last; seq++ {
		must(f, w.write(row(seq, `{"total":1}`)))
	}
}

// plans returns the number of statements that the writer's connection has prepared.
func (f fixture) plans(w *writer) string {
	r := w.conn.ExecParams(w.ctx, "SELECT count(*) FROM pg_prepared_statements", nil, nil, nil, nil).Read()
	must(f, r.Err)
	return string(r.Rows[0][0])
}

// Only small commits are prepared. Their plans outlast a change of the table, their renewal and a new connection.
func testPrepared(f fixture) {
	w := f.writer(Options{Table: "lone"})
	var backlog []sink.Row
	for seq := range uint64(fewRows + 1) {
		backlog = append(backlog, row(seq+1, "{}"))
	}
	if must(f, w.openAndWrite(backlog...)); f.plans(w) != "0" {
		f.Errorf("a backlog has left %s prepared statements", f.plans(w))
	}
	f.writeEach(w, 18, 30)
	f.sql("ALTER TABLE lone ADD COLUMN note text", "")
	w.prepared.uses = replanAfter - 5
	if f.writeEach(w, 31, 40); f.plans(w) != "1" {
		f.Errorf("lone rows have left %s prepared statements", f.plans(w))
	}
	w.Close()
	must(f, w.open())
	f.writeEach(w, 41, 50)
	f.sql("SELECT count(*) FROM lone", "50")
}

func TestNothingIsPreparedBehindAPooler(t *testing.T) {
	if !effort.Full() {
		t.Skip("needs PgBouncer")
	}
	f := fixture{t, pgtest.ForTest(t)}
	must(t, f.server.CreateDatabase("shop"))
	must(t, f.server.StartPooler())
	w := f.writer(Options{Table: "lone"})
	must(t, w.open())
	if f.writeEach(w, 1, 20); !w.prepared.pooled || len(w.prepared.names) > 0 {
		t.Errorf("the table has %+v", w.prepared)
	}
	f.sql("SELECT count(*) FROM lone", "20")
}
