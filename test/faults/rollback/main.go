//go:build linux

// Rollback restores older copies of the edge's store, the hub's, or both, as a backup or a machine
// snapshot would. Edge and hub are separate processes, linked by QUIC.
//
// Cases:
//
//	edge     the edge's copy was made while idle
//	load     it was made in the middle of publishing
//	hub      the hub's copy
//	both     edge and hub go back, to different moments
//	gap      the hub goes back further than the edge's stream reaches
//
// The hub must end up with every acknowledged message that survives in any store. It must lose
// nothing when the edge goes back, and must receive new messages that reuse old sequences. A
// restored edge must begin a new incarnation, and log and count it. Duplicates are allowed only for
// a copy made under load, and only from the second before it.
//
//	go run ./test/faults/rollback
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

const (
	stream    = "READINGS"
	hubStream = "PLANT"
	// twice applies when a store is copied while clients publish. Messages acknowledged within this
	// time before the copy may reach the hub twice. It is the documented second, plus a margin for
	// the rig.
	twice = 1500 * time.Millisecond
)

type options struct {
	cases  []string
	rows   int
	rounds int
}

var allCases = []string{"edge", "load", "hub", "both", "gap"}

func main() { rig.Main("rollback", run) }

func run(ctx context.Context, args []string) error {
	var o options
	c := rig.NewCommand("rollback")
	c.Choice(&o.cases, "cases", allCases, "which cases to run")
	c.IntVar(&o.rows, "rows", 5000, "publishes acknowledged between one event and the next, at least")
	c.IntVar(&o.rounds, "rounds", 5, "how often the same copy is restored")
	if err := c.Parse(args); err != nil {
		return err
	}
	if o.rows < 200 || o.rounds < 1 {
		return errors.New("-rows must be at least 200, -rounds at least 1")
	}
	c.NeedsHub = true
	return c.Work(ctx, func(ctx context.Context, dir string, programs rig.Programs) error {
		return rig.Cases("rollback", o.cases, func(name string) error {
			return o.one(ctx, name, filepath.Join(dir, "cases", name), programs)
		})
	})
}

// test holds the state of one rollback case.
type test struct {
	o      options
	site   *rig.Site
	ledger *rig.Ledger
	next   int // number of the next publisher
	// allowed is the number of messages that the hub may have stored twice.
	allowed int
}

func (o options) one(ctx context.Context, name, dir string, programs rig.Programs) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	t := &test{
		o: o, ledger: rig.NewLedger(),
		site: &rig.Site{Dir: dir, Programs: programs, Exports: []rig.Export{{Stream: stream, To: hubStream}}},
	}
	if err := t.site.Prepare(); err != nil {
		return err
	}
	defer t.site.Close()
	if err := errors.Join(t.site.StartHub(), t.site.StartEdge()); err != nil {
		return err
	}
	if err := t.site.CreateStream(ctx, stream, "plant.>"); err != nil {
		return err
	}
	run := map[string]func(context.Context) error{
		"edge": t.edge, "load": t.load, "hub": t.hub, "both": t.both, "gap": t.gap,
	}[name]
	if err := run(ctx); err != nil {
		var logs strings.Builder
		for _, p := range []*rig.Process{t.site.Edge, t.site.Hub} {
			if p != nil {
				fmt.Fprintf(&logs, "\n%s's log ends with:\n%s", p.Name(), p.Log(2000))
			}
		}
		return fmt.Errorf("%w%s", err, logs.String())
	}
	return nil
}

// purge removes the edge's messages before a sequence.
func (t *test) purge(ctx context.Context, below uint64) error {
	nc, err := nats.Connect(t.site.EdgeURL(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	s, err := js.Stream(ctx, stream)
	if err != nil {
		return fmt.Errorf("purge: %w", err)
	}
	return s.Purge(ctx, jetstream.WithPurgeSequence(below))
}

// atHub waits until the hub holds msgs messages.
func (t *test) atHub(ctx context.Context, msgs int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return t.site.WaitHub(ctx, hubStream, uint64(msgs))
}

// begin starts publishers; the returned function ends them. pace may be nil.
func (t *test) begin(ctx context.Context, pace func(context.Context) error) func() error {
	crew := &rig.Crew{}
	for range 3 {
		crew.Loads = append(crew.Loads, &rig.Load{
			URL: t.site.EdgeURL(), Prefix: fmt.Sprintf("plant.%d.", t.next), Publisher: t.next, Window: 32, Pace: pace,
			Ledger: t.ledger, Rows: &rig.Endless{Seed: uint64(t.next) + 11},
		})
		t.next++
	}
	return crew.Go(ctx)
}

// publish publishes o.rows messages and waits for all acknowledgements. Otherwise a message still
// in flight could reach the hub after its messages have been counted.
func (t *test) publish(ctx context.Context) error {
	before, _ := t.ledger.Acknowledged()
	var gate rig.Gate
	gate.Open(t.o.rows)
	stop := t.begin(ctx, gate.Pass)
	wait, cancel := context.WithTimeoutCause(ctx, time.Minute, errors.New("publishing stalls"))
	defer cancel()
	return errors.Join(t.ledger.WaitAcknowledged(wait, before+t.o.rows), stop())
}

// status holds the status of the edge's only export.
type status struct {
	Through, Last, Incarnation, Regressions uint64
	Gap                                     uint64 `json:"gap_msgs"`
	Active                                  bool
}

func (t *test) status(ctx context.Context) (status, error) {
	var st struct {
		Hub struct{ Exports []status }
	}
	out, err := exec.CommandContext(ctx, t.site.Programs.Edge, "status", "--json", "-c", filepath.Join(t.site.Dir, "edge.conf")).Output()
	if err == nil {
		err = json.Unmarshal(out, &st)
	}
	if err != nil {
		return status{}, fmt.Errorf("edge status: %w", err)
	}
	if len(st.Hub.Exports) != 1 {
		return status{}, fmt.Errorf("edge status names %d exports, want 1", len(st.Hub.Exports))
	}
	return st.Hub.Exports[0], nil
}

// arrived returns once the hub has everything that the edge's stream holds.
func (t *test) arrived(ctx context.Context) (status, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		st, err := t.status(ctx)
		if err == nil && st.Active && st.Through == st.Last {
			return st, nil
		}
		select {
		case <-ctx.Done():
			return st, fmt.Errorf("the hub did not get everything: %+v: %w", st, errors.Join(err, ctx.Err()))
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// save copies a store, and the function restore puts such a copy back in its place. The program
// that uses the store must not be running.
func save(store, name string) (string, error) {
	to := store + "-" + name
	return to, rig.Tool("cp", "-a", "--sparse=always", store, to)
}

func restore(store, from string) error {
	return errors.Join(os.RemoveAll(store), rig.Tool("cp", "-a", "--sparse=always", from, store))
}

// compare checks the messages in the hub's stream against the acknowledged publishes.
func (t *test) compare(ctx context.Context, when string) error {
	held, err := t.site.ReadHub(ctx, hubStream, 1)
	if err != nil {
		return fmt.Errorf("%s: %w", when, err)
	}
	v := t.ledger.CheckCopy("at the hub "+when, held)
	fine := v
	if v.Duplicated <= t.allowed {
		fine.Duplicated = 0
	}
	if fine.OK() {
		v.Examples = nil // drop the examples of faults, which would list only the permitted duplicates
	}
	fmt.Println("rollback:", v)
	if t.allowed > 0 {
		fmt.Printf("rollback: up to %d may be there twice, which were acknowledged within %v before the copy was made\n", t.allowed, twice)
	}
	if !fine.OK() {
		return fmt.Errorf("%s: the hub does not hold what was acknowledged", when)
	}
	return nil
}

// regressed waits until the hub has all messages of an edge that was restored from a copy. It
// checks that the edge has noticed the restore: it must export under a new incarnation number, and
// must have logged and counted that.
func (t *test) regressed(ctx context.Context, before status) error {
	st, err := t.arrived(ctx)
	if err != nil {
		return err
	}
	fmt.Printf("rollback: incarnation %d after %d, %d counted\n", st.Incarnation, before.Incarnation, st.Regressions)
	switch {
	case st.Incarnation <= before.Incarnation:
		return fmt.Errorf("incarnation %d follows %d: it has to move on", st.Incarnation, before.Incarnation)
	case st.Regressions == 0:
		return errors.New("the edge does not count that its store went back")
	case !strings.Contains(t.site.Edge.Log(1<<20), "older copy restored") && !strings.Contains(t.site.Edge.Log(1<<20), "older copy was restored"):
		return errors.New("the edge's log does not tell that an older copy was restored")
	}
	return nil
}

// edge runs the case in which the edge is restored from a copy made while it was idle.
func (t *test) edge(ctx context.Context) error {
	if err := t.publish(ctx); err != nil {
		return err
	}
	st, err := t.arrived(ctx)
	if err != nil {
		return err
	}
	if err := t.site.Edge.Stop(rig.StopTimeout); err != nil {
		return err
	}
	copied, err := save(t.site.EdgeStore, "copy")
	if err != nil {
		return err
	}
	if err := t.site.StartEdge(); err != nil {
		return err
	}
	return t.goBack(ctx, copied, st, func(int) {})
}

// goBack repeats the following o.rounds times: publish, wait until the hub has the messages,
// restore the edge from its copy, and publish again.
func (t *test) goBack(ctx context.Context, copied string, st status, before func(round int)) error {
	for round := 1; round <= t.o.rounds; round++ {
		if err := t.publish(ctx); err != nil {
			return err
		}
		st, err := t.arrived(ctx)
		if err != nil {
			return err
		}
		t.site.Edge.Kill()
		if err := restore(t.site.EdgeStore, copied); err != nil {
			return err
		}
		before(round)
		if err := t.site.StartEdge(); err != nil {
			return err
		}
		if round%2 == 0 { // in even rounds publish after the edge has reconnected, in odd rounds without waiting for that
			if _, err := t.arrived(ctx); err != nil {
				return err
			}
		}
		if err := t.publish(ctx); err != nil {
			return err
		}
		if err := t.regressed(ctx, st); err != nil {
			return err
		}
		if err := t.compare(ctx, fmt.Sprintf("after the edge went back, round %d", round)); err != nil {
			return err
		}
	}
	return nil
}

// load runs the case in which the edge is restored from a copy made in the middle of publishing.
func (t *test) load(ctx context.Context) error {
	stop := t.begin(ctx, nil)
	err := t.ledger.WaitAcknowledged(ctx, t.o.rows)
	since := t.ledger.Sent()
	select {
	case <-time.After(twice):
	case <-ctx.Done():
	}
	// Halt the edge while its store is copied, to simulate a snapshot of a running machine.
	err = errors.Join(err, t.site.Edge.Halt())
	var copied string
	if err == nil {
		copied, err = save(t.site.EdgeStore, "copy")
	}
	recent := t.ledger.Sent() - since
	err = errors.Join(err, t.site.Edge.Signal(syscall.SIGCONT), stop())
	if err != nil {
		return err
	}
	st, err := t.arrived(ctx)
	if err != nil {
		return err
	}
	return t.goBack(ctx, copied, st, func(round int) { t.allowed = recent * round })
}

// hub runs the case in which the hub is restored from an older copy.
func (t *test) hub(ctx context.Context) error {
	if err := t.publish(ctx); err != nil {
		return err
	}
	if _, err := t.arrived(ctx); err != nil {
		return err
	}
	if err := t.site.Hub.Stop(rig.StopTimeout); err != nil {
		return err
	}
	copied, err := save(t.site.HubStore, "copy")
	if err != nil {
		return err
	}
	if err := t.site.StartHub(); err != nil {
		return err
	}
	for round := 1; round <= t.o.rounds; round++ {
		if err := t.publish(ctx); err != nil {
			return err
		}
		st, err := t.arrived(ctx)
		if err != nil {
			return err
		}
		t.site.Hub.Kill()
		if err := restore(t.site.HubStore, copied); err != nil {
			return err
		}
		if err := t.site.StartHub(); err != nil {
			return err
		}
		if err := t.publish(ctx); err != nil {
			return err
		}
		// First wait until the hub's stream has all messages. The edge's status is not reliable
		// yet, because the edge may not have noticed that the hub was restored.
		acked, _ := t.ledger.Acknowledged()
		if err := t.atHub(ctx, acked); err != nil {
			return err
		}
		again, err := t.arrived(ctx)
		if err != nil {
			return err
		}
		if again.Incarnation != st.Incarnation {
			return fmt.Errorf("incarnation %d follows %d although the edge has lost nothing", again.Incarnation, st.Incarnation)
		}
		if !strings.Contains(t.site.Edge.Log(1<<20), "the hub went back") {
			return errors.New("the edge's log does not tell that the hub went back")
		}
		if err := t.compare(ctx, fmt.Sprintf("after the hub went back, round %d", round)); err != nil {
			return err
		}
	}
	return nil
}

// both runs the case in which edge and hub are both restored: the edge to an earlier moment than
// the hub, then to a later one.
func (t *test) both(ctx context.Context) error {
	var edges, hubs []string
	for i := range 2 {
		if err := t.publish(ctx); err != nil {
			return err
		}
		if _, err := t.arrived(ctx); err != nil {
			return err
		}
		if err := errors.Join(t.site.Edge.Stop(rig.StopTimeout), t.site.Hub.Stop(rig.StopTimeout)); err != nil {
			return err
		}
		e, err1 := save(t.site.EdgeStore, fmt.Sprint(i))
		h, err2 := save(t.site.HubStore, fmt.Sprint(i))
		if err := errors.Join(err1, err2); err != nil {
			return err
		}
		edges, hubs = append(edges, e), append(hubs, h)
		if err := errors.Join(t.site.StartHub(), t.site.StartEdge()); err != nil {
			return err
		}
	}
	// Messages published from here on are in no copy of either store, so restoring both stores
	// loses them. They are recorded in a separate ledger, which is discarded at the restore.
	kept := t.ledger
	for _, back := range []struct {
		what       string
		edge, hub  string
		regression bool
	}{
		{"the edge further than the hub", edges[0], hubs[1], true},
		{"the hub further than the edge", edges[1], hubs[0], false},
		{"both to the same moment", edges[1], hubs[1], false},
	} {
		t.ledger = rig.NewLedger()
		if err := t.publish(ctx); err != nil {
			return err
		}
		st, err := t.arrived(ctx)
		if err != nil {
			return err
		}
		t.site.Edge.Kill()
		t.site.Hub.Kill()
		t.ledger = kept
		if err := errors.Join(restore(t.site.EdgeStore, back.edge), restore(t.site.HubStore, back.hub)); err != nil {
			return err
		}
		if err := errors.Join(t.site.StartHub(), t.site.StartEdge()); err != nil {
			return err
		}
		if back.regression {
			err = t.regressed(ctx, status{Incarnation: st.Incarnation})
		} else {
			_, err = t.arrived(ctx)
		}
		if err == nil {
			err = t.compare(ctx, "after both went back, "+back.what)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", back.what, err)
		}
	}
	return nil
}

// gap runs the case in which the hub is restored to a point before the oldest message that the edge
// still has.
func (t *test) gap(ctx context.Context) error {
	if err := t.publish(ctx); err != nil {
		return err
	}
	if _, err := t.arrived(ctx); err != nil {
		return err
	}
	msgs, _, err := rig.StreamLastAt(ctx, t.site.HubURL(), hubStream)
	if err != nil {
		return err
	}
	copyHeld := int(msgs)
	if err := t.site.Hub.Stop(rig.StopTimeout); err != nil {
		return err
	}
	copied, err := save(t.site.HubStore, "copy")
	if err != nil {
		return err
	}
	if err := t.site.StartHub(); err != nil {
		return err
	}
	if err := t.publish(ctx); err != nil {
		return err
	}
	before, err := t.arrived(ctx)
	if err != nil {
		return err
	}
	// Purge old messages at the edge. That loses nothing at this point, because the hub has them.
	acked, _ := t.ledger.Acknowledged()
	keep := uint64(acked - t.o.rows/4)
	if err := t.purge(ctx, keep); err != nil {
		return err
	}
	held, err := t.site.ReadEdge(ctx, stream, 1)
	if err != nil {
		return err
	}
	t.site.Hub.Kill()
	if err := restore(t.site.HubStore, copied); err != nil {
		return err
	}
	if err := t.site.StartHub(); err != nil {
		return err
	}
	if err := t.atHub(ctx, copyHeld+len(held)); err != nil {
		return err
	}
	after, err := t.arrived(ctx)
	if err != nil {
		return err
	}
	want := held[0].Seq - 1 - uint64(copyHeld) // the number of acknowledged messages that neither store has any more
	atHub, err := t.site.ReadHub(ctx, hubStream, 1)
	if err != nil {
		return err
	}
	fmt.Printf("rollback: the hub went back to %d messages, the edge's stream begins at %d: %d are counted as a gap, the hub holds %d\n",
		copyHeld, held[0].Seq, after.Gap-before.Gap, len(atHub))
	if got := after.Gap - before.Gap; got != want {
		return fmt.Errorf("the edge counts %d messages as a gap, want %d", got, want)
	}
	if len(atHub) != copyHeld+len(held) {
		return fmt.Errorf("the hub holds %d messages, want the %d of its copy and the %d that the edge holds", len(atHub), copyHeld, len(held))
	}
	v := rig.Compare("what the edge holds, at the hub", held, atHub[copyHeld:])
	fmt.Println("rollback:", v)
	if !v.OK() {
		return errors.New("the hub does not hold what the edge holds")
	}
	return nil
}
