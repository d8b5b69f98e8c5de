package postgres

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"petiole/hub/sinks/sink"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/pgtest"
)

// TestLawsOfTheRecords mixes sales, edits, deletions, journals, refills, restores and changes of leader. A recorded sale
// never gets a row again, a message with other content gets one, and a row that goes without a reason is missing.
func TestLawsOfTheRecords(t *testing.T) {
	server := pgtest.ForTest(t)
	must(t, server.CreateDatabase("shop"))
	for seed := range effort.Pick[uint64](4, 100) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			f := fixture{t, server}
			script := []string{"", partitioned}[seed%2]
			h := &history{fixture: f, random: rand.New(rand.NewPCG(seed, 2)), w: f.remembering(fmt.Sprint("laws_", seed), script)}
			h.clerk = f.writer(Options{Table: "clerk"})
			must(t, h.clerk.connect(t.Context()))
			h.exec("SET search_path = " + h.w.schema)
			for range 150 {
				h.step()
				h.checkRows()
			}
		})
	}
}

// Without the setting there is no new table, function or trigger, also where another sink has had it.
func TestLawOfForgetting(t *testing.T) {
	f := fixture{t, pgtest.ForTest(t)}
	must(t, f.server.CreateDatabase("shop"))
	const objects = `SELECT string_agg(relname, ' ' ORDER BY relname) FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind = 'r';
		SELECT count(*) FROM pg_proc WHERE pronamespace = 'public'::regnamespace; SELECT count(*) FROM pg_trigger`
	use := func(table string) {
		w := f.writer(Options{Table: table, Deduplicate: true})
		must(t, w.openAndWrite(sale(1, "t1", "1")))
		_, err := w.LookUp(w.ctx, []sink.Row{sale(2, "t1", "2")})
		must(t, err)
		if err := w.Remember(w.ctx); !errors.Is(err, sink.ErrForgets) {
			t.Errorf("a sink without the setting says %v", err)
		}
	}
	use("sales")
	f.sql(objects, "petiole_sink_events petiole_sinks sales\n0\n0")
	must(t, f.writer(Options{Table: "sales", Remember: true}).open())
	use("stock")
	f.sql(objects, "petiole_changes petiole_sink_events petiole_sinks sales stock\n1\n2")
}

// fingerprintModel is what must become of one fingerprint. All its messages have the same edge, ID and total.
type fingerprintModel struct {
	edge, id string
	total    int

	present  bool // it has a row
	recorded bool
	voided   bool
	redacted bool // by its first change, so the till may blank the customer too
}

// history is the model of a random history. A fingerprint's total is unique, and its row keeps that in the column number.
type history struct {
	fixture
	random       *rand.Rand
	w, clerk     *writer
	fingerprints []*fingerprintModel // by total
	messages     []sink.Row          // as the hub's stream has them
	owners       []*fingerprintModel // of the messages
	log          []string
}

func (h *history) exec(sql string) {
	h.Helper()
	must(h, h.clerk.conn.Exec(h.clerk.ctx, sql).Close())
}

func (h *history) step() {
	if len(h.fingerprints) == 0 {
		h.exec(`ALTER TABLE sales ADD number int;
			CREATE FUNCTION number() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.number := coalesce(NEW.number, (NEW.data->''total'')::int); RETURN NEW; END';
			CREATE TRIGGER number BEFORE INSERT ON sales FOR EACH ROW EXECUTE FUNCTION number()`)
		h.sell("leeds", "t0")
	}
	r := h.fingerprints[h.random.IntN(len(h.fingerprints))]
	verbs := []string{"sell", "sell", "reuse", "correct", "redact", "move", "void", "lose", "journal", "journal", "refill", "restore", "lead"}
	verb := verbs[h.random.IntN(len(verbs))]
	h.log = append(h.log, fmt.Sprint(verb, " ", r.total))
	switch verb {
	case "sell":
		h.sell([]string{"leeds", "york"}[h.random.IntN(2)], fmt.Sprint("t", len(h.fingerprints)))
	case "reuse":
		h.sell(r.edge, r.id)
	case "correct":
		h.change(r, fmt.Sprintf(`UPDATE sales SET data = jsonb_set(data, '{total}', '-%d')`, len(h.log)))
	case "redact":
		if r.present && !r.recorded {
			r.redacted = true
			h.change(r, `UPDATE sales SET data = data - 'customer'`)
		}
	case "move":
		h.change(r, `UPDATE sales SET time = time + '1 day'`)
	case "void":
		h.change(r, `SET LOCAL petiole.reason = 'void'; DELETE FROM sales`)
		r.voided, r.present = r.voided || r.present, false
	case "lose":
		h.exec(fmt.Sprint(`DELETE FROM sales WHERE number = `, r.total))
		r.present = false
	case "journal":
		h.resend(r.edge)
	case "refill":
		h.refill()
	case "restore":
		from := h.random.IntN(len(h.messages))
		h.deliver(from, len(h.messages))
	case "lead":
		h.changeLeader()
	}
}

func (h *history) change(r *fingerprintModel, statement string) {
	h.exec(fmt.Sprint(statement, " WHERE number = ", r.total))
	r.recorded = r.recorded || r.present
}

func (h *history) publish(r *fingerprintModel) {
	customer := `"C-1"`
	if r.redacted && h.random.IntN(2) == 0 {
		customer = "null"
	}
	m := sale(uint64(len(h.messages)+1), r.id, fmt.Sprintf(`{"total": %d, "customer": %s}`, r.total, customer))
	m.Edge = r.edge
	h.messages, h.owners = append(h.messages, m), append(h.owners, r)
}

func (h *history) sell(edge, id string) {
	r := &fingerprintModel{edge: edge, id: id, total: len(h.fingerprints)}
	h.fingerprints = append(h.fingerprints, r)
	h.publish(r)
	h.deliver(len(h.messages)-1, len(h.messages))
}

// resend sends a part of a till's journal, as new messages.
func (h *history) resend(edge string) {
	from := len(h.messages)
	for _, r := range h.fingerprints {
		if r.edge == edge && h.random.IntN(2) == 0 {
			h.publish(r)
		}
	}
	h.deliver(from, len(h.messages))
}

// deliver commits some messages, whether or not the table has had them.
func (h *history) deliver(from, to int) {
	h.commit(h.messages[from:to], false)
	for _, r := range h.owners[from:to] {
		r.present = r.present || !r.recorded
	}
}

// commit opens the table again if its newest row is gone, as a writer does.
func (h *history) commit(rows []sink.Row, refill bool) {
	w := h.w
	w.position.Stream, w.position.Time = "SALES", morning
	p, err := w.Commit(w.ctx, &sink.Batch{Rows: rows, Events: w.events, Position: w.position, Refill: refill})
	if errors.Is(err, sink.ErrConflict) {
		must(h, w.openAndWrite())
		p, err = w.Commit(w.ctx, &sink.Batch{Rows: rows, Position: w.position, Refill: refill})
	}
	must(h, err)
	w.position, w.events = p, nil
}

// refill counts, and then offers the table all that is missing.
func (h *history) refill() {
	found, err := h.w.LookUp(h.w.ctx, h.messages)
	must(h, err)
	var missing []sink.Row
	for i, p := range found {
		r := h.owners[i]
		lost := !r.present && !r.voided
		if p.Missing() != lost || p.Vanished != (lost && r.recorded) {
			h.Fatalf("a count has %+v for message %d of %+v, after %v", p, i+1, *r, h.log)
		}
		if lost {
			missing = append(missing, h.messages[i])
		}
	}
	h.commit(missing, true)
	for _, r := range h.fingerprints {
		r.present = r.present || !r.recorded
	}
}

// changeLeader lets another node take over. The deposed one then tries to write the whole stream.
func (h *history) changeLeader() {
	deposed := h.w
	h.w = h.writer(deposed.options)
	must(h, h.w.openAndWrite())
	if err := deposed.write(h.messages...); !errors.Is(err, sink.ErrConflict) {
		h.Fatalf("the deposed leader's commit has ended with %v", err)
	}
	deposed.Close()
}

func (h *history) checkRows() {
	var got, want []int
	_, err := h.clerk.query(h.clerk.ctx, &got, `SELECT to_json(ARRAY(SELECT number FROM sales ORDER BY 1))`)
	must(h, err)
	for _, r := range h.fingerprints {
		if r.present {
			want = append(want, r.total)
		}
	}
	if !slices.Equal(got, want) {
		h.Fatalf("the table has the receipts\n%v, want\n%v, after %s", got, want, strings.Join(h.log, ", "))
	}
}
