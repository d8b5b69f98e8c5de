//go:build linux

package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// audit compares the periods with the tills' own records.
type audit struct {
	*world
	region   *rig.Region
	page     string // its address
	began    time.Time
	edges    []string
	receipts []receipt // a sale's payload is its index
}

// receipt is a sale that an edge has acknowledged between two times.
type receipt struct {
	edge        string
	sent, acked time.Time
}

func (w *world) beginAudit() *audit {
	port, err := rig.FreePort()
	w.must(err)
	a := &audit{world: w, region: &rig.Region{Cluster: w.hub}, page: rig.Addr(port), began: time.Now()}
	w.cleanups = append(w.cleanups, a.region.Close)
	w.restart(fmt.Sprintf("%s\nhttp: %q", w.node().More, a.page))
	for _, s := range w.shops {
		a.edges = append(a.edges, s.name)
	}
	return a
}

func (a *audit) invite(name string) *rig.Site {
	s, err := a.region.OpenShop(a.ctx, a.programs.Edge, name, "--export", "pos.>="+stream, "--keep", "7d")
	a.must(err)
	a.edges = append(a.edges, name)
	return s
}

// sellAt makes three sales at a computer, and as many in a shop without an invitation.
func (a *audit) sellAt(name string, computer *rig.Site) {
	js, err := jetstream.New(a.connect(computer.EdgeURL()), jetstream.WithDefaultTimeout(rig.Patience))
	a.must(err)
	for _, s := range slices.Repeat([]*shop{{name: name, js: js}, a.shops[0]}, 3) {
		sent := time.Now()
		_, err := s.js.Publish(a.ctx, "pos.sale", fmt.Append(nil, len(a.receipts)), jetstream.WithRetryAttempts(100))
		a.must(err)
		a.receipts = append(a.receipts, receipt{s.name, sent, time.Now()})
	}
}

// strand kills a computer with sales of which the hub has never heard.
func (a *audit) strand(name string, computer *rig.Site) {
	a.must(a.node().Stop(rig.StopTimeout))
	a.sellAt(name, computer)
	computer.Edge.Kill()
	a.must(a.hub.Start(a.node()))
}

// outcome is what all must say about the time up to now. The zero value says that it is complete.
type outcome struct {
	edge, states string // the exception; "*" is every edge
	missing      int    // how many sales the table lacks
	missingIn    string // the state of their time
	exitCode     int
}

func (o outcome) statesOf(edge string) string {
	if o.edge == edge || o.edge == "*" {
		return o.states
	}
	return "complete"
}

// expect waits until the command gives an outcome. Text, table, page and receipts must then agree at once.
func (a *audit) expect(want outcome) {
	now := time.Now()
	var answer rig.Reconciled
	a.await(func() (err error) {
		answer, err = a.region.Reconcile(a.ctx, a.began, now, "--sink", table)
		a.readTable() // it must be true meanwhile too
		for _, edge := range a.edges {
			if got := answer.Periods.States(edge); err == nil && got != want.statesOf(edge) {
				return fmt.Errorf("%s is %q, not %q: %+v", edge, got, want.statesOf(edge), answer)
			}
		}
		return err
	})
	written, missing := a.readTable()
	if !slices.Equal(missing, slices.Repeat([]string{want.missingIn}, want.missing)) {
		a.must(fmt.Errorf("the times of the missing sales are %q, want %d that are %q", missing, want.missing, want.missingIn))
	}
	for source, periods := range map[string]rig.Periods{"table": written, "page": a.readPage(now)} {
		if got := periods.Within(a.began, now); !slices.Equal(got, answer.Periods) {
			a.must(fmt.Errorf("the %s has\n%v\nbut the command says\n%v", source, got, answer.Periods))
		}
	}
	text, err := a.command(rig.ReconcileArgs(a.began, now, "--sink", table)...)
	summary, _, _ := strings.Cut(text, "\n")
	if code := rig.ExitCode(err); code != want.exitCode || answer.ExitCode != code || !strings.HasSuffix(summary, cmp.Or(want.missingIn, "complete")) {
		a.must(fmt.Errorf("the exit code is %d, and %d with --json, want %+v:\n%s", code, answer.ExitCode, want, text))
	}
}

// readTable returns the periods, and the state of each sale that has no row. That must not be final.
func (a *audit) readTable() (periods rig.Periods, missing []string) {
	if !strings.Contains(a.sql("SELECT to_regclass('petiole_periods')"), "petiole_periods") {
		return nil, nil
	}
	var snapshot struct {
		Periods rig.Periods
		Sales   map[int]string
	}
	a.must(json.Unmarshal([]byte(a.sql(`SELECT json_build_object(
		'sales', (SELECT json_object_agg(data::text, edges) FROM (SELECT data, string_agg(edge, ' ') edges FROM sales GROUP BY data) s),
		'periods', (SELECT json_agg(p ORDER BY edge COLLATE "C", since NULLS FIRST) FROM (SELECT name, edge, state, cause, missing,
			nullif(since, '-infinity') AS since, nullif(until, 'infinity') AS until FROM petiole_periods) p))`)), &snapshot))
	for i, r := range a.receipts {
		switch rows, state := snapshot.Sales[i], snapshot.Periods.Within(r.sent, r.acked).States(r.edge); {
		case rows == r.edge:
		case rows != "", state == "complete", state == "assumed":
			a.must(fmt.Errorf("sale %d of %s has rows of %q, and its time is %s", i, r.edge, rows, state))
		default:
			missing = append(missing, state)
		}
	}
	return snapshot.Periods, missing
}

// readPage returns the calendar's periods for the table.
func (a *audit) readPage(until time.Time) (periods rig.Periods) {
	query := url.Values{"from": {a.began.Format(time.RFC3339Nano)}, "to": {until.Format(time.RFC3339Nano)}}
	request, err := http.NewRequestWithContext(a.ctx, http.MethodGet, "http://"+a.page+"/periods.json?"+query.Encode(), http.NoBody)
	a.must(err)
	response, err := http.DefaultClient.Do(request)
	a.must(err)
	defer response.Body.Close()
	var calendar struct {
		Blocks []struct {
			Sink, Table string
			Edges       []struct {
				Edge    string
				Periods rig.Periods
			}
		}
	}
	a.must(json.NewDecoder(response.Body).Decode(&calendar))
	for _, b := range calendar.Blocks {
		for _, e := range b.Edges {
			for _, p := range e.Periods {
				if p.Name, p.Edge = b.Table, e.Edge; b.Sink == table {
					periods = append(periods, p)
				}
			}
		}
	}
	return periods
}
