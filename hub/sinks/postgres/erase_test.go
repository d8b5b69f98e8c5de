package postgres

import (
	"fmt"
	"strings"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// exported returns the n-th message that an edge has sent, one in each second.
func exported(n uint64, edge, id, payload string) *storage.Message {
	header := fmt.Sprintf("NATS/1.0\r\nNats-Msg-Id: %s\r\n%s: %s\r\n%s: %d\r\n%s: %s\r\n\r\n", id, command.HeaderEdge, edge,
		command.HeaderSequence, n, command.HeaderTime, morning.Add(time.Duration(n)*time.Second+999).Format(time.RFC3339Nano))
	return &storage.Message{Seq: n, Time: morning.UnixNano(), Subject: "pos", Header: []byte(header), Data: []byte(payload)}
}

// wantScope compares the rows, unmarked rows and messages of a reason, and the second of each edge's latest one.
func (f fixture) wantScope(w *writer, reason, want string) {
	f.Helper()
	s, err := w.Scope(w.ctx, reason)
	must(f, err)
	got := fmt.Sprint(s.Rows, s.Unmarked, s.Messages)
	for _, e := range s.Edges {
		got += fmt.Sprintf(", %s %.0f", e.Edge, e.Latest.Sub(morning).Seconds())
	}
	marks, err := w.Marks(w.ctx)
	must(f, err)
	if got != want || marks.Version != s.Version || marks.Rows[reason] != s.Rows-s.Unmarked {
		f.Fatalf("got %q with the version %q, want %q; the marks are %+v", got, s.Version, want, marks)
	}
}

func testErasure(f fixture) {
	const reason = `it's "14"; \ {changes} $1 --`
	w := f.remembering("erasure", partitioned)
	messages := []*storage.Message{
		exported(1, "ely", "a", `{"total": 1, "customer": "C-1"}`),
		exported(2, "plant / gw", "b", `{"total": 2, "customer": "C-1"}`), // is moved first
		exported(3, "hull", "c", `{"total": 3, "customer": "C-1"}`),       // is deleted
		exported(4, "york", "a", `{"total": 1, "customer": "C-2"}`),
		exported(5, "ely", "a", `{"total": 1, "customer": "C-1"}`), // a duplicate
		exported(6, "ely", "d", `{"total": 1, "customer": "C-2"}`),
	}
	var rows []sink.Row
	for _, m := range messages {
		rows = append(rows, sink.NewRow(m))
	}
	must(f, w.write(rows...))
	f.in(w, `UPDATE sales SET time = time + '2 days', edge = 'other' WHERE seq = 2; UPDATE sales SET data = '{}' WHERE seq = 4;
		SET petiole.reason = $$`+reason+`$$; DELETE FROM sales WHERE seq = 3;
		UPDATE sales SET data = data - 'customer' WHERE data->>'customer' = 'C-1'`, "")
	f.wantScope(w, "another", "0 0 0")
	f.wantScope(w, reason, "3 3 3, ely 1, hull 3, plant 2")

	must(f, w.Mark(w.ctx, reason, "an'na"))
	f.wantScope(w, reason, "3 0 3, ely 1, hull 3, plant 2")
	f.in(w, "SELECT erased_by, count(*) FROM petiole_changes GROUP BY 1 ORDER BY 1", "an'na|4\n|1")
	for _, want := range []string{"named named named suspect suspect -", "named named named suspect named -"} {
		marks, err := w.Marks(w.ctx)
		must(f, err)
		var got []string
		for _, m := range messages {
			got = append(got, describeMark(marks, m))
		}
		if strings.Join(got, " ") != want {
			f.Fatalf("the messages are %q, want %q", got, want)
		}
		must(f, w.MarkCopies(w.ctx, []sink.Row{rows[4], rows[4]}))
		f.wantScope(w, reason, "3 0 4, ely 5, hull 3, plant 2")
	}
	f.in(w, "SELECT count(*) FROM petiole_changes WHERE change = 'copy'", "1")
}

// A row has changed without a record before its erasure. Then a till sends a message with its ID.
func testErasureAfterUnrecordedChanges(f fixture) {
	const (
		original = `{"total": 1, "customer": "C-1"}`
		redact   = `UPDATE sales SET data = data - 'customer'`
		touch    = `UPDATE sales SET data = data`
	)
	for i, c := range []struct {
		unrecorded, recorded, resent string
		added, doubles               int
	}{
		{touch, redact, original, 0, 0},
		{touch, `DELETE FROM sales`, original, 0, 0},
		{redact, touch, original, 1, 0},
		{redact, touch, `{"total": 1, "customer": null}`, 1, 0},
		{redact, touch, `{"total": 2, "customer": "C-1"}`, 1, 1},
		{redact, `DELETE FROM sales`, original, 1, 0},
		{redact, `DELETE FROM sales`, `7`, 1, 1},
		{`UPDATE sales SET data = data || '{"customer": "x"}'`, touch, original, 1, 0},
		{`UPDATE sales SET data = data || '{"total": 3}'`, redact, `{"total": 1}`, 1, 0},
		{`UPDATE sales SET data = '{}'`, touch, original, 1, 0},
		{`UPDATE sales SET data = '{}'`, touch, `{"total": 2}`, 1, 1},
		{`UPDATE sales SET headers = '{}'`, redact, original, 1, 0},
		{`UPDATE sales SET edge = 'other'`, redact, original, 1, 0},
	} {
		w := f.remembering(fmt.Sprint("unrecorded ", i), "")
		first, second := sink.NewRow(exported(1, "ely", "a", original)), sink.NewRow(exported(2, "ely", "a", c.resent))
		elsewhere := sink.NewRow(exported(3, "york", "a", original))
		must(f, w.write(first))
		f.in(w, c.unrecorded+"; DELETE FROM petiole_changes; SET petiole.reason = r; "+c.recorded, "")
		must(f, w.Mark(w.ctx, "r", "anna"))
		before, err := w.Scope(w.ctx, "r")
		must(f, err)
		must(f, w.Amend(w.ctx, []sink.Row{first, first}))
		must(f, w.openAndWrite(second, elsewhere)) // the newest row may be gone
		must(f, w.Amend(w.ctx, []sink.Row{first}))
		f.in(w, "SELECT count(*) - 1, (SELECT count(*) FROM sales WHERE seq = 2) FROM petiole_changes", fmt.Sprint(c.added, "|", c.doubles))
		after, err := w.Scope(w.ctx, "r")
		must(f, err)
		if after.Version != before.Version || after.Rows != 1 || after.Messages != 1 {
			f.Fatalf("%+v: the scope was %+v, and is %+v", c, before, after)
		}
	}
}

func describeMark(marks *sink.ErasedRows, m *storage.Message) string {
	switch {
	case marks.Names(m):
		return "named"
	case marks.Suspects(m):
		return "suspect"
	}
	return "-"
}

// The rights that the status names are enough. A refusal names them, and keeps the connection.
func testErasureWithNarrowRights(f fixture) {
	w := f.remembering("narrow erasure", "")
	original, duplicate := sink.NewRow(exported(1, "ely", "a", "1")), sink.NewRow(exported(2, "ely", "a", "1"))
	must(f, w.write(original, duplicate))
	f.in(w, `ALTER TABLE petiole_changes OWNER TO CURRENT_USER; ALTER FUNCTION petiole_remember OWNER TO CURRENT_USER; ALTER TABLE sales OWNER TO CURRENT_USER;
		GRANT SELECT, INSERT ON sales, petiole_changes TO petiole; SET petiole.reason = 'r'; UPDATE sales SET data = '2'`, "")
	err := w.Mark(w.ctx, "r", "anna")
	wantError(f, err, sink.ErrNoRecords.Error(), "; run GRANT")
	must(f, w.write(sink.NewRow(exported(3, "ely", "b", "3"))))
	_, remedy, _ := strings.Cut(err.Error(), "; run ")
	f.sql(remedy, "")
	must(f, w.Remember(w.ctx))
	must(f, w.Mark(w.ctx, "r", "anna"))
	must(f, w.MarkCopies(w.ctx, []sink.Row{duplicate}))
	f.wantScope(w, "r", "1 0 2, ely 2")
}

func testSearch(f fixture) {
	for schema, script := range map[string]string{"search": "", "search in parts": partitioned} {
		w := f.remembering(schema, script)
		want := func(withText, unseen uint64) {
			f.Helper()
			n, err := w.Searcher().CountText(w.ctx, sink.NewText("Mühle"))
			must(f, err)
			u, err := w.Searcher().CountUnseen(w.ctx, "r")
			must(f, err)
			if n.Rows != withText || u != unseen {
				f.Fatalf("%s: %d rows have the text, and %d are unseen; want %d and %d", schema, n.Rows, u, withText, unseen)
			}
		}
		var rows []sink.Row
		for i, payload := range []string{`{"c": "M\u00fchle"}`, `{"c": "MÜHLE", "voided": 1}`, `not JSON: Mühle`, `{"c": "Mühlenhof"}`, `{"c": "Mühle", "late": 1}`} {
			rows = append(rows, sink.NewRow(exported(uint64(i+1), "ely", fmt.Sprint(i), payload)))
		}
		must(f, w.write(rows[:4]...))
		want(3, 0)
		f.in(w, "SET petiole.reason = void; DELETE FROM sales WHERE seq = 2; SET petiole.reason = r; UPDATE sales SET data = '{}', raw = NULL WHERE seq IN (1, 3)", "")
		want(0, 1)
		for _, adopted := range []uint64{1, 0} { // the last message has no row yet
			if n, err := w.Adopt(w.ctx, "r", "anna", []sink.Row{rows[0], rows[1], rows[4]}); n != adopted || err != nil {
				f.Fatalf("%s: %d messages are adopted, want %d: %v", schema, n, adopted, err)
			}
		}
		want(0, 0)
		must(f, w.write(rows[4]))
		want(1, 1)
	}
}

// The row has lost the first of two equal keys, and spells the number in another way. Nobody has changed it.
func testSearchAdoptsNoUntouchedRow(f fixture) {
	w := f.remembering("untouched", "")
	rows := []sink.Row{sink.NewRow(exported(1, "ely", "a", `{"c": "Ann", "c": 1e3}`))}
	must(f, w.write(rows...))
	if n, err := w.Adopt(w.ctx, "r", "anna", rows); n != 0 || err != nil {
		f.Fatalf("%d messages are adopted: %v", n, err)
	}
}

func testSearchOfAddedColumns(f fixture) {
	w := f.remembering("added columns", "")
	must(f, w.write(sink.NewRow(exported(1, "ely", "a", `{"customer": 17850, "name": "Ann"}`))))
	f.in(w, `ALTER TABLE sales ADD customer int, ADD "it's ""{table}""" text[];
		UPDATE sales SET customer = (data->'customer')::int, "it's ""{table}""" = ARRAY[data->>'name'], data = '{}'`, "")
	for text, want := range map[string]uint64{`"customer": 17850`: 1, "Ann": 1, "ely": 0} {
		if n, err := w.Searcher().CountText(w.ctx, sink.NewText(text)); n.Rows != want || err != nil {
			f.Errorf("%d rows have %s, want %d: %v", n.Rows, text, want, err)
		}
	}
}

func testRenamedSchema(f fixture) {
	w := f.remembering("old name", "")
	must(f, w.write(sink.NewRow(exported(1, "ely", "a", `{"total": 1}`))))
	f.in(w, `ALTER SCHEMA "old name" RENAME TO "new name"`, "")
	w.options.Schema, w.schema = "new name", "new name"
	must(f, w.Remember(w.ctx))
	f.in(w, `UPDATE sales SET data = '{}'; SELECT count(*) FROM petiole_changes`, "1")
}
