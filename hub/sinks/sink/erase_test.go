package sink

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/enginetest"
	"petiole/internal/testkit/unpack"
	"petiole/node/ops/admin"
	"petiole/storage/vfs"
)

// erasingTable is a [memoryTable] in which each row was changed with its number as the reason. It is also the hub's [History].
type erasingTable struct {
	*memoryTable
	marked  map[int][]Row // by the sale's number: its row, and then its copies
	history map[string]uint64
	refusal error // of Marks
}

var _ Eraser = (*erasingTable)(nil)

func (*erasingTable) Remember(context.Context) error { return nil }

func (*erasingTable) RecordDeleted(context.Context, []Row, string, string) error {
	return errors.ErrUnsupported
}

func (d *erasingTable) Mark(_ context.Context, reason, _ string) error {
	d.with(func() {
		n, _ := strconv.Atoi(reason)
		if r, ok := d.rows[n]; ok && d.marked[n] == nil {
			put(&d.marked, n, []Row{r})
		}
	})
	return nil
}

func (d *erasingTable) Scope(_ context.Context, reason string) (s Scope, _ error) {
	d.with(func() {
		n, _ := strconv.Atoi(reason)
		s = Scope{Rows: 1, Messages: uint64(len(d.marked[n])), Version: strconv.Itoa(len(d.marked))}
		if s.Messages == 0 {
			s.Unmarked = 1
		}
	})
	return s, nil
}

func (d *erasingTable) Marks(context.Context) (*ErasedRows, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	marks := &ErasedRows{Version: strconv.Itoa(len(d.marked))}
	for n, rows := range d.marked {
		put(&marks.Rows, strconv.Itoa(n), 1)
		for _, r := range rows {
			marks.Add(r.Time, r.ID, new(Fingerprint(r.Subject, fingerprintID(n)))[:])
		}
	}
	return marks, d.refusal
}

func (d *erasingTable) Searcher() Searcher { return d }

func (*erasingTable) CountText(context.Context, *Text) (Found, error) { return Found{}, nil }

func (*erasingTable) CountUnseen(context.Context, string) (uint64, error) { return 0, nil }

func (*erasingTable) Adopt(context.Context, string, string, []Row) (uint64, error) { return 0, nil }

func (*erasingTable) Amend(context.Context, []Row) error { return nil }

func (d *erasingTable) MarkCopies(_ context.Context, rows []Row) error {
	d.with(func() {
		for _, r := range rows {
			known := d.marked[numberOf(&r)]
			if !slices.ContainsFunc(known, func(o Row) bool { return o.ID == r.ID }) {
				d.marked[numberOf(&r)] = append(known, r)
			}
		}
	})
	return nil
}

func (d *erasingTable) LookUp(ctx context.Context, rows []Row) ([]Presence, error) {
	found, err := d.memoryTable.LookUp(ctx, rows)
	d.with(func() {
		for i := range found {
			found[i].Erased = d.marked[numberOf(&rows[i])] != nil
		}
	})
	return found, err
}

func (d *erasingTable) Erasures() (rows map[string]uint64) {
	d.with(func() { rows = maps.Clone(d.history) })
	return rows
}

func (d *erasingTable) Record(reason string, rows uint64, _ admin.Caller) error {
	d.with(func() { put(&d.history, reason, rows) })
	return nil
}

// slowTable is a second destination of the stream, which may be down.
type slowTable struct {
	*memoryTable
	down atomic.Bool
}

var errDown = errors.New("the database is down")

func (d *slowTable) Open(ctx context.Context) (Position, []Event, error) {
	if d.down.Load() {
		return Position{}, nil, errDown
	}
	return d.memoryTable.Open(ctx)
}

func (d *slowTable) Commit(ctx context.Context, b *Batch) (Position, error) {
	if d.down.Load() {
		return Position{}, errDown
	}
	return d.memoryTable.Commit(ctx, b)
}

// erasureRig is a hub with two sinks of one stream, and a shop that sends again what a restore has taken.
type erasureRig struct {
	*testing.T
	table *erasingTable
	slow  *slowTable
	dir   string
	sent  []*nats.Msg

	js   nats.JetStreamContext
	sink *Sink
	stop func()
}

// firstCustomer makes each payload a text that no file has by chance.
const firstCustomer = 731_594_000

// fingerprintID returns the Nats-Msg-Id of a sale. Each serves two, so an ID alone does not identify a copy.
func fingerprintID(customer int) string { return "r" + strconv.Itoa((customer-firstCustomer)/2) }

func runErasures(t *testing.T, script func(*erasureRig)) {
	bubble.Test(t, func(t *testing.T) {
		r := &erasureRig{T: t, table: &erasingTable{memoryTable: &memoryTable{}}, slow: &slowTable{memoryTable: &memoryTable{}}, dir: t.TempDir()}
		r.start()
		defer func() { r.stop() }()
		script(r)
	})
}

func (r *erasureRig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// emptyQueue is the [Queue] of a hub without bridges.
type emptyQueue struct{}

func (emptyQueue) Unsent(context.Context) (map[string][]uint64, error) { return nil, nil }
func (emptyQueue) EraseRemoved(context.Context) error                  { return nil }
func (emptyQueue) Erased(context.Context) error                        { return nil }

func (r *erasureRig) start() {
	b, engine := enginetest.Start(r.T, jetstream.Options{Dir: r.dir, SyncInterval: time.Hour})
	nc, err := nats.Connect("", nats.InProcessServer(b))
	r.must(err)
	r.js, err = nc.JetStream()
	r.must(err)
	_, err = r.js.AddStream(&nats.StreamConfig{Name: "SALES", Subjects: []string{"pos"}, Duplicates: time.Second / 2})
	r.must(err)
	o := Options{
		Name: "slow", Stream: "SALES", Destination: r.slow, Label: "table", Engine: engine, Now: time.Now, Log: slog.New(slog.DiscardHandler),
		StoreDir: r.TempDir(), Disk: vfs.OSDisk, Config: func(string, string) *api.StreamConfig { return nil },
	}
	slow := Start(o)
	o.Name, o.Destination, o.History, o.Queue = "sales", r.table, r.table, emptyQueue{}
	o.Awaited = func(m Erasable) string {
		if slow.Passed(m.Seq) {
			return ""
		}
		return "the slow sink"
	}
	r.sink = Start(o)
	r.stop = func() {
		r.sink.Stop()
		slow.Stop()
		nc.Close()
		enginetest.Stop(r.T, b, engine)
	}
	time.Sleep(time.Second)
}

// sell sends a customer's sale. If it was sent before, this is a copy from the till's journal.
func (r *erasureRig) sell(customer int) {
	header := nats.Header{
		command.HeaderEdge: {"ely"}, command.HeaderSequence: {strconv.Itoa(len(r.sent) + 1)},
		command.HeaderTime: {time.Now().Format(time.RFC3339Nano)}, nats.MsgIdHdr: {fingerprintID(customer)},
	}
	r.sent = append(r.sent, &nats.Msg{Subject: "pos", Header: header, Data: fmt.Append(nil, customer)})
	r.send(r.sent[len(r.sent)-1])
}

func (r *erasureRig) send(m *nats.Msg) {
	ack, err := r.js.PublishMsg(m)
	if r.must(err); ack.Duplicate {
		r.Fatalf("the stream has dropped %s", m.Data)
	}
	time.Sleep(time.Second)
}

// diskImage is a copy of the stopped hub, from which no restore can be told.
type diskImage struct {
	dir  string
	sent int
}

func (r *erasureRig) takeImage() diskImage {
	r.stop()
	image := diskImage{r.TempDir(), len(r.sent)}
	r.must(os.CopyFS(image.dir, os.DirFS(r.dir)))
	r.start()
	return image
}

func (r *erasureRig) restore(image diskImage) {
	r.stop()
	r.dir = r.TempDir()
	r.must(os.CopyFS(r.dir, os.DirFS(image.dir)))
	r.start()
	for _, m := range r.sent[image.sent:] {
		r.send(m)
	}
}

func (r *erasureRig) erase(customer int, action EraseAction) *Erasure {
	return r.sink.Erase(r.Context(), EraseRequest{Reason: strconv.Itoa(customer), Action: action})
}

// stored returns those of some customers that a file of the hub has.
func (r *erasureRig) stored(customers ...int) (found []int) {
	var all []byte
	r.must(filepath.WalkDir(r.dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			content, _ := os.ReadFile(path) // the engine may just have removed it
			all = append(all, content...)
		}
		return err
	}))
	return slices.DeleteFunc(slices.Clone(customers), func(n int) bool { return !unpack.Contains(all, fmt.Append(nil, n)) })
}

// After an erasure, no file of the hub has the text. No sink lacks a row or has missed a message, and the other sales stay.
func TestLawOfErasure(t *testing.T) {
	for seed := range effort.Pick[uint64](4, 100) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runErasures(t, func(r *erasureRig) {
				h := erasureHistory{erasureRig: r, random: rand.New(rand.NewPCG(seed, 5)), image: r.takeImage()}
				for range 4 {
					for range 12 {
						h.step()
					}
					h.check()
				}
			})
		})
	}
}

type erasureHistory struct {
	*erasureRig
	random       *rand.Rand
	image        diskImage
	kept, erased []int
}

func (h *erasureHistory) step() {
	all := slices.Concat(h.kept, h.erased)
	switch verb := h.random.IntN(12); {
	case verb < 3 || len(h.kept) == 0:
		h.kept = append(h.kept, firstCustomer+len(all))
		h.sell(firstCustomer + len(all))
	case verb < 5:
		h.sell(all[h.random.IntN(len(all))])
	case verb < 8:
		i := max(len(h.kept)-1-h.random.IntN(2), 0)
		h.erased = append(h.erased, h.kept[i])
		h.erase(h.kept[i], Mark)
		h.kept = slices.Delete(h.kept, i, i+1)
		h.watch(h.erased[len(h.erased)-1])
	case verb < 10:
		h.slow.down.Store(!h.slow.down.Load())
		time.Sleep(time.Minute)
	case verb < 11:
		h.image = h.takeImage()
	default:
		h.restore(h.image)
	}
}

// watch polls like the command. Its answer must be true at once.
func (h *erasureHistory) watch(customer int) {
	for range 20 {
		if h.erase(customer, Look).Overwritten {
			if len(h.stored(customer)) > 0 {
				h.Fatalf("customer %d counts as overwritten, but a file has the sale", customer)
			}
			return
		}
		time.Sleep(time.Second / 2)
	}
}

// check gives no command, because the marks are a standing order.
func (h *erasureHistory) check() {
	h.slow.down.Store(false)
	time.Sleep(time.Minute)
	if found := h.stored(slices.Concat(h.kept, h.erased)...); !slices.Equal(found, h.kept) {
		h.Fatalf("the hub's files have the customers %v, want %v", found, h.kept)
	}
	for _, table := range []*memoryTable{h.table.memoryTable, h.slow.memoryTable} {
		table.with(func() {
			if want := len(h.kept) + len(h.erased); len(table.rows) != want || table.stored().Missed > 0 {
				h.Fatalf("a table has %d of %d rows, and its sink has missed %d messages", len(table.rows), want, table.stored().Missed)
			}
		})
	}
}

func TestErasureOverwritesExpiredMessages(t *testing.T) {
	runErasures(t, func(r *erasureRig) {
		r.sell(firstCustomer)
		r.must(r.js.PurgeStream("SALES"))
		if len(r.stored(firstCustomer)) == 0 {
			r.Fatal("the purge has left nothing to overwrite")
		}
		if r.erase(firstCustomer, Mark).Overwritten {
			r.Error("the message counts as overwritten at once")
		}
		time.Sleep(time.Minute)
		if !r.erase(firstCustomer, Look).Overwritten || len(r.stored(firstCustomer)) > 0 {
			r.Error("the message remains")
		}
	})
}

func TestErasureOverwritesACopyThatExpiresWhileItWaits(t *testing.T) {
	runErasures(t, func(r *erasureRig) {
		r.sell(firstCustomer)
		r.erase(firstCustomer, Mark)
		time.Sleep(time.Minute)
		r.slow.down.Store(true)
		r.sell(firstCustomer)
		r.must(r.js.PurgeStream("SALES"))
		r.slow.down.Store(false)
		time.Sleep(time.Minute)
		if len(r.stored(firstCustomer)) > 0 {
			r.Error("the copy remains")
		}
	})
}

func TestErasureRefusesAStreamThatDeniesDeletions(t *testing.T) {
	runErasures(t, func(r *erasureRig) {
		r.sell(firstCustomer)
		_, err := r.js.UpdateStream(&nats.StreamConfig{Name: "SALES", Subjects: []string{"pos"}, DenyDelete: true})
		r.must(err)
		if e := r.erase(firstCustomer, Mark); !strings.Contains(e.Problem, "deny_delete") || len(r.table.Erasures()) > 0 {
			r.Errorf("got %+v", e)
		}
	})
}

func TestRowsGoOnWhileTheMarksAreRefused(t *testing.T) {
	runErasures(t, func(r *erasureRig) {
		r.sell(firstCustomer)
		image := r.takeImage()
		r.erase(firstCustomer, Mark)
		r.table.with(func() { r.table.refusal = fmt.Errorf("%w: a lock", ErrNoRecords) })
		r.restore(image)
		r.sell(firstCustomer + 1)
		if e := r.erase(firstCustomer, Look); e.Overwritten || !strings.Contains(e.Problem, "a lock") {
			r.Errorf("got %+v", e)
		}
		time.Sleep(2 * reviewInterval)
		if st := r.sink.Status(); st.Sequence != 2 || !st.Conditions.Failing().Has(health.SinkErasure) {
			r.Errorf("the rows wait, or the check passes: %+v", st)
		}
		r.table.with(func() { r.table.refusal = nil })
		time.Sleep(2 * reviewInterval)
		if len(r.stored(firstCustomer)) > 0 || r.sink.Status().Conditions.Failing().Has(health.SinkErasure) {
			r.Error("the erasure has not gone on")
		}
	})
}

func TestLostErasureNamesItsReasonAsText(t *testing.T) {
	alarms := undone("table sales", map[string]uint64{"a'\x1b[2J%s": 3, "whole": 2}, map[string]uint64{"a'\x1b[2J%s": 1, "whole": 2})
	if len(alarms) != 1 || !strings.Contains(alarms[0].Text, "2 rows") || !strings.Contains(alarms[0].Text, `erase 'a'\''\x1b[2J%s' --yes`) {
		t.Errorf("got %+v", alarms)
	}
}
