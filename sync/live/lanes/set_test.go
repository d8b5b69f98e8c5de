package lanes

import (
	"testing"
	"time"

	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/parttest"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

// line is the Link and the connection of a Set. It takes no bytes until open is closed.
type line struct {
	Link
	open    chan struct{}
	encoded []string // the subjects, without those in packs
}

func (l *line) Write(p []byte) (int, error) {
	<-l.open
	return len(p), nil
}

func (l *line) NewEncoder() Encoder {
	return func(m *Item, f *frame.Message) {
		*f = frame.Message{Subject: m.Msg.Subject}
		l.encoded = append(l.encoded, string(f.Subject))
	}
}

func (*line) Wrote()                            {}
func (*line) Version() uint64                   { return 0 }
func (*line) AnnounceFor(version uint64) uint64 { return version }

// withBurst runs a test on a Set in which a waits as an item, and b and c in its pack.
func withBurst(t *testing.T, test func(t *testing.T, s *Set, l *line, r traffic.Route)) {
	bubble.Test(t, func(t *testing.T) {
		l, memory := &line{open: make(chan struct{})}, new(Memory)
		memory.Limit.Store(EdgeMemory)
		s := New(parttest.Session(t, l), l, l, memory)
		r := traffic.Route{Channel: traffic.FirstEntry, Urgency: transport.UrgencyLive, Tally: new(traffic.CounterTree), Entry: new(traffic.Entry)}
		for _, subj := range []string{"a", "b", "c"} {
			if m := item(subj, r); !s.Pack(m.Msg, &r, 100) {
				s.Add(m)
			}
		}
		parttest.Equal(t, "waiting", s.Waiting()[r.Tally], 3)
		test(t, s, l, r)
		s.Close()
		parttest.Equal(t, "after the close", s.Add(item("z", r)), traffic.DropClosed)
		parttest.Equal(t, "memory", memory.Used(), 0)
	})
}

func item(subj string, r traffic.Route) Item {
	m := broker.LeafMsg{Subject: []byte(subj), Request: true}
	return Item{Msg: m.Keep(), Route: r, Since: time.Now()}
}

func TestBurstLeavesAsOneItem(t *testing.T) {
	withBurst(t, func(t *testing.T, s *Set, l *line, r traffic.Route) {
		close(l.open)
		s.AwaitWriters(t.Context())
		parttest.Equal(t, "items", l.encoded, []string{"a"})
		parttest.Equal(t, "sent", []uint64{s.Sent(), r.Tally.Counters().Sent, r.Entry.Crossed.Load()}, []uint64{3, 3, 3})
	})
}

func TestStuckLineDropsWhatIsLate(t *testing.T) {
	withBurst(t, func(t *testing.T, s *Set, l *line, r traffic.Route) {
		defer close(l.open)
		time.Sleep(MaxWait)
		s.Expire()
		parttest.Equal(t, "stalled", s.Stalled(), true)
		parttest.Equal(t, "counts", r.Tally.Counters(), traffic.Counters{Dropped: 3, LastDrop: time.Now(), DropReason: DropExpired})
	})
}

func TestHandOverKeepsNothing(t *testing.T) {
	withBurst(t, func(t *testing.T, s *Set, l *line, r traffic.Route) {
		defer close(l.open)
		var held []string
		s.HandOver(func(m Item) { held = append(held, string(m.Msg.Subject)) })
		parttest.Equal(t, "held", held, []string{"a", "b", "c"})
		_, taken := s.Offer(item("d", r))
		parttest.Equal(t, "a later message is taken", taken, false)
		parttest.Equal(t, "counts", r.Tally.Counters(), traffic.Counters{})
	})
}
