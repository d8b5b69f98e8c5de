package scenario_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet/completeness"
	"petiole/internal/jetstream/api"
	"petiole/storage/vfs"
	"petiole/test/scenario"
)

const scriptedBytes = 16 << 10

// scripted is a destination whose commits of rows pass through a function of the test.
type scripted struct {
	sink.Destination // nil: a sink without completeness logs asks for no periods

	around func(b *sink.Batch, store func()) error

	mu       sync.Mutex
	position sink.Position
	seqs     []uint64
}

func (*scripted) Limits() sink.Limits { return sink.Limits{Bytes: scriptedBytes} }
func (*scripted) Close()              {}

func (d *scripted) Open(ctx context.Context) (sink.Position, []sink.Event, error) {
	p, err := d.Peek(ctx)
	return p, nil, err
}

func (d *scripted) Peek(context.Context) (sink.Position, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.position, nil
}

func (d *scripted) Commit(ctx context.Context, b *sink.Batch) (sink.Position, error) {
	if p, _ := d.Peek(ctx); p.Token != b.Position.Token {
		return sink.Position{}, sink.ErrConflict
	}
	store := func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.position = b.Position
		d.position.Token += "."
		for i := range b.Rows {
			d.seqs = append(d.seqs, b.Rows[i].Seq)
		}
	}
	if len(b.Rows) == 0 {
		store()
	} else if err := d.around(b, store); err != nil {
		return sink.Position{}, err
	}
	return d.Peek(ctx)
}

// runScripted starts a sink on a stream with a backlog of 300 messages of 1 kB.
func runScripted(t *testing.T, d *scripted, script func(*sink.Sink, office)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		hub := s.Hubs("", "hub")[0]
		o := openOffice(s, hub, 1)
		o.publish(300, strings.Repeat("1", 1000))
		k := sink.Start(sink.Options{
			Name: "SALES", Stream: "SALES", Destination: d, Label: "script", Engine: hub.Node().Engine, Now: time.Now, Log: hub.Node().Log,
			StoreDir: t.TempDir(), Disk: vfs.OSDisk, Config: func(string, string) *api.StreamConfig { return nil },
		})
		script(k, o)
		began := time.Now()
		k.Stop()
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("the stop took %v", took)
		}
	})
}

func wantProblem(t *testing.T, k *sink.Sink, want string) {
	t.Helper()
	if st := k.Status(); !strings.Contains(fmt.Sprint(st.Problems), want) {
		t.Errorf("status %+v, want the problem %q", st, want)
	}
}

// unreachable is a destination whose position cannot be read in time.
type unreachable struct{ scripted }

func (*unreachable) Peek(ctx context.Context) (sink.Position, error) {
	<-ctx.Done()
	return sink.Position{}, ctx.Err()
}

func TestNewSinkMissesItsStreamBeforeTheDestinationAnswers(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		hub := s.Hubs("", "hub")[0]
		k := sink.Start(sink.Options{
			Name: "SALES", Stream: "SALES", Destination: &unreachable{}, Label: "script", Engine: hub.Node().Engine, Now: time.Now, Log: hub.Node().Log,
			StoreDir: t.TempDir(), Disk: vfs.OSDisk, Config: func(string, string) *api.StreamConfig { return nil },
		})
		defer k.Stop()
		if _, problem := k.Periods(context.Background(), completeness.Request{Fresh: true}); !strings.Contains(problem, "there is no stream SALES") {
			t.Errorf("the sink's problem is %q", problem)
		}
	})
}

func TestSinkBoundsItsBatchesAndSurvivesLostReplies(t *testing.T) {
	commits := 0
	d := &scripted{around: func(b *sink.Batch, store func()) error {
		if len(b.Rows) > scriptedBytes/1000 {
			t.Errorf("a batch has %d rows", len(b.Rows))
		}
		commits++
		if commits%3 != 1 {
			store()
		}
		return []error{nil, errors.New("lost request"), errors.New("lost reply")}[commits%3]
	}}
	runScripted(t, d, func(k *sink.Sink, _ office) {
		time.Sleep(time.Minute)
		if st := k.Status(); st.Waiting > 0 || st.Error != "" {
			t.Errorf("status %+v", st)
		}
	})
	if len(d.seqs) != 300 || !slices.IsSorted(d.seqs) || len(slices.Compact(d.seqs)) != 300 {
		t.Errorf("written: %v", d.seqs)
	}
}

// Commits without rows succeed here, and must not reset the minute.
func TestSinkFailsItsCheckIfOnlyRowsAreRefused(t *testing.T) {
	d := &scripted{around: func(*sink.Batch, func()) error { return errors.New("postgres://u:hush@db refuses") }}
	runScripted(t, d, func(k *sink.Sink, _ office) {
		time.Sleep(61 * time.Second)
		wantProblem(t, k, "failing for 1 min: postgres://[REDACTED]@db refuses")
	})
}

func TestSinkGoesOnOnceARefusedMessageIsDeleted(t *testing.T) {
	d := &scripted{around: func(b *sink.Batch, store func()) error {
		if slices.ContainsFunc(b.Rows, func(r sink.Row) bool { return r.Seq == 2 }) {
			return &sink.RowError{Seq: 2, Err: errors.New("a constraint")}
		}
		store()
		return nil
	}}
	runScripted(t, d, func(k *sink.Sink, o office) {
		time.Sleep(61 * time.Second)
		wantProblem(t, k, "a constraint")
		o.s.Must("delete", o.DeleteMsg("SALES", 2))
		time.Sleep(20 * time.Second)
		wantProblem(t, k, "a gap: message 2 ")
	})
	if len(d.seqs) != 299 {
		t.Errorf("written: %v", d.seqs)
	}
}

func TestSlowSinkFailsItsCheck(t *testing.T) {
	d := &scripted{around: func(_ *sink.Batch, store func()) error {
		time.Sleep(20 * time.Second)
		store()
		return nil
	}}
	runScripted(t, d, func(k *sink.Sink, _ office) {
		time.Sleep(301 * time.Second)
		wantProblem(t, k, "is behind")
	})
}

// The commit ignores its context, like a write to a dead mount.
func TestSinkCountsTheBacklogOfAStreamDeletedDuringAHang(t *testing.T) {
	d := &scripted{around: func(*sink.Batch, func()) error {
		time.Sleep(100 * time.Second)
		return errors.New("gone")
	}}
	runScripted(t, d, func(k *sink.Sink, o office) {
		o.publish(5, "1")
		time.Sleep(61 * time.Second)
		wantProblem(t, k, "does not answer")
		info, err := o.StreamInfo("SALES")
		o.s.Must("info", err)
		o.s.Must("purge", o.PurgeStream("SALES"))
		o.s.Must("delete", o.DeleteStream("SALES"))
		_, err = o.AddStream(&info.Config)
		o.s.Must("recreate", err)
		o.publish(1, "2")
		time.Sleep(time.Minute)
		wantProblem(t, k, "305 of the messages 1 to 305")
	})
}
