package sites

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/storetest"
	"petiole/node"
	"petiole/storage"
	"petiole/test/scenario"
)

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }

// world is a head office, and what a test adds below it.
type world struct {
	*scenario.Site
	office  *scenario.Machine
	sold    []string // the acknowledged payloads
	clients map[*node.Node]*nats.Conn
}

func run(t *testing.T, script func(*world)) { runSeed(t, 1, script) }

func runSeed(t *testing.T, seed uint64, script func(*world)) {
	scenario.Run(t, seed, func(s *scenario.Site) {
		script(&world{Site: s, office: s.Hubs("", "office")[0], clients: map[*node.Node]*nats.Conn{}})
	})
}

// conn connects again after a restart. nats.go would hold a mutex for that, which stops the simulated clock.
func (w *world) conn(m *scenario.Machine) *nats.Conn {
	if nc := w.clients[m.Node()]; nc == nil || nc.IsClosed() {
		w.clients[m.Node()] = w.Connect(m, nats.NoReconnect())
	}
	return w.clients[m.Node()]
}

func (w *world) js(m *scenario.Machine) nats.JetStreamContext {
	js, err := w.conn(m).JetStream()
	w.Must("use JetStream", err)
	return js
}

func errorOf[T any](_ T, err error) error { return err }

// exporting returns the rights to send a stream, or subjects, to SALES.
func exporting(stream string, subjects ...string) registry.Rights {
	x := plan.Export{Stream: stream, Subjects: subjects, To: "SALES", Prefix: "{name}"}
	return registry.Rights{Exports: []plan.Export{x}}
}

// join lets m join the hub above under a name.
func (w *world) join(m, above *scenario.Machine, name string, rights registry.Rights) {
	w.T.Helper()
	var token string
	w.Await("invite "+name, func() (err error) {
		token, err = above.Invite(name, rights)
		return err
	})
	w.Must("join as "+name, m.Join(token))
}

// sell repeats each sale with its ID until it is acknowledged.
func (w *world) sell(m *scenario.Machine, n int) {
	w.T.Helper()
	for range n {
		sale := fmt.Sprint("sale-", len(w.sold))
		w.Await(sale, func() error { return errorOf(w.js(m).Publish("pos.sale", []byte(sale), nats.MsgId(sale))) })
		w.sold = append(w.sold, sale)
	}
}

// shows waits until a value's text contains want.
func (w *world) shows(what, want string, value func() any) {
	w.T.Helper()
	w.Await(what, func() error {
		if got := fmt.Sprint(value()); !strings.Contains(got, want) {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
}

// wantSales waits until head office has each sale once, except the lost ones.
func (w *world) wantSales(lost ...string) {
	w.T.Helper()
	want := slices.DeleteFunc(slices.Sorted(slices.Values(w.sold)), func(s string) bool { return slices.Contains(lost, s) })
	w.shows("the sales at head office", fmt.Sprint(want), func() any { return w.stored() })
}

// stored returns the sorted payloads in head office's stream.
func (w *world) stored() []string {
	var got []string
	if st, ok := w.office.Node().Engine.StreamOf("$G", "SALES"); ok {
		w.Must("read", st.Range(1, func(m storage.Message) bool { got = append(got, string(m.Data)); return true }))
	}
	slices.Sort(got)
	return got
}

// row returns what head office knows of its only site.
func (w *world) row() *fleet.Edge {
	r, err := w.office.Edges()
	w.Must("hub edges", err)
	return &r.Edges[0]
}

func (w *world) wantLedger(stored, lost, refused int) {
	w.T.Helper()
	const format = "stored %d, waiting %d, lost %d, refused %d, surplus %d."
	w.shows("the ledger", fmt.Sprintf(format, stored, 0, lost, refused, 0), func() any {
		e := w.row()
		if !e.Online || len(e.Exports) == 0 || e.Reported == nil || e.Reported.Pending {
			return "no report"
		}
		l := e.Exports[0].Counts()
		return fmt.Sprintf(format, l.Stored, l.Waiting, l.Lost.Total().Msgs, l.Refused.Msgs, l.PossibleDuplicates.Msgs)
	})
}

// wantCheck waits until the failing conditions of m contain a text. "[]" stands for none.
func (w *world) wantCheck(m *scenario.Machine, want string) {
	w.T.Helper()
	w.shows("the check of "+m.Name, want, func() any {
		st, err := m.Status()
		w.Must("status", err)
		var list []string
		for _, c := range st.Conditions.Failing() {
			list = append(list, string(c.Code)+": "+c.Text)
		}
		return list
	})
}

// period returns what `hub reconcile` at head office says about all time up to until.
func (w *world) period(until time.Time) string {
	var r completeness.Report
	w.Must("hub reconcile", w.office.Do(completeness.ReportCommand, completeness.Request{AtHub: true, Fresh: true, Until: until}, &r))
	var states []any
	for _, b := range r.Blocks {
		for _, s := range b.Shops {
			states = append(states, completeness.Worst(s.Periods, r.Interval))
		}
	}
	return fmt.Sprint(states...)
}

func (w *world) wantPeriod(state string) {
	w.T.Helper()
	until := time.Now()
	w.shows("the period", state, func() any { return w.period(until) })
}

func (w *world) wantError(err error, want string) {
	w.T.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		w.T.Fatalf("got the error %v, want %q", err, want)
	}
}
