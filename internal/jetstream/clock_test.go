package jetstream

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/exportdata"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/testwait"
	"petiole/storage"
	"petiole/storage/memstore"
	"petiole/storage/msgstore"
)

// agesModel simulates a stream whose wall clock jumps in both directions and whose process is
// stopped and killed. It tracks the true age of each message.
type agesModel struct {
	t    *testing.T
	rnd  *rand.Rand
	m    *stream.Machine
	cfg  api.StreamConfig
	st   storage.Store
	log  [][]byte // all records that the stream has logged
	hist []string

	real, begun time.Duration // real is the true time since the simulation began, and begun is its value when the process last started
	set         int64         // the wall clock's offset: it shows this value plus the true time
	clock       *clock.Ages
	saved       clock.Saved
	savedAt     time.Duration
	told        int64
	toldAt      int64
	doubted     time.Duration // total downtime that the age clock did not count, because it looked like a clock jump

	msgs map[uint64]modelMsg
}

type modelMsg struct {
	at, doubted time.Duration
	age         time.Duration // the time after which the message must expire
}

func (a *agesModel) wall() int64 { return a.set + int64(a.real) }

func (a *agesModel) note(format string, v ...any) {
	a.hist = append(a.hist, fmt.Sprintf("%v: ", a.real)+fmt.Sprintf(format, v...))
}

func (a *agesModel) fatal(format string, v ...any) {
	a.t.Helper()
	a.t.Fatalf("%s\nmaximum age %v\n%s", fmt.Sprintf(format, v...), a.cfg.MaxAge, strings.Join(a.hist, "\n"))
}

func (a *agesModel) apply(rec []byte) stream.Result {
	a.log = append(a.log, rec)
	r := a.m.Apply(rec)
	if r.Fatal != nil || r.Refused != nil || r.Err != nil {
		a.fatal("%+v", r)
	}
	return r
}

func (a *agesModel) aged() int64 {
	aged, _ := a.clock.Now(a.wall(), a.real-a.begun)
	if a.clock.Dirty || a.real-a.savedAt > clock.SaveEvery {
		a.clock.Saved.Seen, a.clock.Dirty = clock.Reading{Aged: aged, Wall: a.wall()}, false
		a.saved, a.savedAt = a.clock.Saved, a.real
		a.saved.Offsets = slices.Clone(a.saved.Offsets)
	}
	return aged
}

func (a *agesModel) open(replay bool) {
	var err error
	if replay {
		a.st = memstore.New()
	}
	if a.m, err = stream.New(a.cfg, [16]byte{1}, a.st); err != nil {
		a.t.Fatal(err)
	}
	if replay {
		for _, rec := range a.log {
			if r := a.m.Apply(rec); r.Fatal != nil {
				a.t.Fatal(r.Fatal)
			}
		}
	}
	aged, wall := a.m.LastClock()
	a.clock, a.begun = new(clock.Ages), a.real
	a.clock.Start(a.saved, clock.Reading{Aged: aged, Wall: wall}, a.wall())
	a.told, a.toldAt = a.m.Ahead(), a.aged()
	replica.EstimateAges(a.m, a.st, a.clock.Since, a.toldAt, nil)
}

// tell writes a reading of the age clock and the wall clock to the simulated log, as a stream's
// service does.
func (a *agesModel) tell(always bool) {
	aged := a.aged()
	if always || aged-a.wall() != a.told || aged-a.toldAt >= int64(clock.LogEvery) {
		a.apply((&command.Expire{Time: a.wall(), Aged: aged}).AppendTo(nil))
		a.told, a.toldAt = aged-a.wall(), aged
	}
}

func (a *agesModel) publish() {
	age, hdr := a.cfg.MaxAge, []byte(nil)
	if a.rnd.IntN(3) == 0 {
		ttl := time.Duration(1+a.rnd.IntN(7200)) * time.Second
		if hdr = fmt.Appendf(nil, "NATS/1.0\r\nNats-TTL: %v\r\n\r\n", ttl); age == 0 || ttl < age {
			age = ttl
		}
	}
	var r stream.Result
	if a.rnd.IntN(4) == 0 { // the message comes from an edge, with its own timestamp
		a.tell(true)
		n := uint64(len(a.log))
		uid := [16]byte{byte(n), byte(n >> 8)}
		r = a.apply((&command.Ingest{
			Edge: "E", UID: uid, Incarnation: 1, Base: 1, First: 1, Through: 1, PrevChain: exportdata.Seed(uid, 1, 1),
			Msgs: []command.IngestMsg{{Seq: 1, Time: a.wall() - a.rnd.Int64N(int64(100*time.Hour)), Subject: "s", Header: hdr}},
		}).AppendTo(nil))
	} else {
		a.tell(false)
		r = a.apply((&command.Publish{Time: a.wall(), Subject: "s", Header: hdr}).AppendTo(nil))
	}
	if age > 0 {
		a.msgs[r.Seq] = modelMsg{a.real, a.doubted, age}
	}
}

// expire removes the expired messages, and checks that they are the right ones.
func (a *agesModel) expire() {
	for range 1000 {
		at, ok := a.m.NextExpiry()
		aged := a.aged()
		if !ok || at > aged {
			break
		}
		if r := a.apply(a.m.Due(a.wall(), aged).AppendTo(nil)); r.Removed == 0 {
			a.fatal("nothing was removed that was due at %d, now %d", at, aged)
		}
	}
	for seq, m := range a.msgs {
		_, err := a.st.Load(seq)
		lived := a.real - m.at
		switch gone := err != nil; {
		case gone && lived < m.age-2*clock.MinJump:
			a.fatal("message %d was to live for %v and went after %v", seq, m.age, lived)
		// Allow a message to expire somewhat late. Messages from edges, and those stored while the
		// wall clock is behind, share entries in the stream's index of storage times, so their ages
		// are approximate.
		case !gone && lived-(a.doubted-m.doubted) > m.age+m.age/16+2*time.Second:
			a.fatal("message %d was to live for %v and is there after %v, of which %v do not count", seq, m.age, lived, a.doubted-m.doubted)
		case gone:
			delete(a.msgs, seq)
		}
	}
}

func (a *agesModel) restart() {
	last := a.clock.Saved.Seen
	stop := a.rnd.IntN(2) == 0
	if stop {
		last = clock.Reading{Aged: a.aged(), Wall: a.wall()}
		a.clock.Saved.Seen = last
		a.saved = a.clock.Saved
		if !a.st.Freeze(1, a.m.Changes()) {
			a.t.Fatal("not frozen")
		}
		a.m.Saved()
	} else if aged, wall := a.m.LastClock(); aged > last.Aged {
		last = clock.Reading{Aged: aged, Wall: wall}
	}
	aged := a.aged()
	off := time.Duration(a.rnd.Int64N(int64(40 * time.Hour)))
	a.real += off
	switch a.rnd.IntN(4) {
	case 0:
		a.set += int64(26*time.Hour) + a.rnd.Int64N(int64(10_000*time.Hour))
	case 1:
		a.set -= a.rnd.Int64N(int64(10_000 * time.Hour))
	case 2:
		a.set = -int64(a.real) + 1 // set the wall clock back to 1970
	}
	passed := time.Duration(aged-last.Aged) + off
	if time.Duration(clock.TrustedElapsed(last.Wall, a.wall())) > passed { // avoid a forward jump of less than a day, which the age clock cannot tell from downtime
		a.set -= int64(clock.MaxDowntime)
	}
	a.doubted += passed - time.Duration(clock.TrustedElapsed(last.Wall, a.wall()))
	a.note("stopped %v, off for %v, then %v", stop, off, requests.Time(a.wall()))
	a.open(!stop)
}

// However the clock jumps and the process crashes, no message expires before it has reached its
// maximum age. No message stays longer either, except by the length of any downtime that looked
// like a clock jump.
func TestAgesModel(t *testing.T) {
	t.Parallel()
	for seed := range uint64(400) {
		rnd := rand.New(rand.NewPCG(seed, 3))
		a := &agesModel{
			t: t, rnd: rnd, st: memstore.New(), msgs: map[uint64]modelMsg{}, set: 1_700_000_000_000_000_000,
			cfg: api.StreamConfig{
				Name: "S", Subjects: []string{"s"}, MaxMsgs: -1, MaxBytes: -1, MaxMsgsPer: -1, MaxMsgSize: -1, AllowMsgTTL: true,
				MaxAge: []time.Duration{0, time.Second, time.Minute, time.Hour, 30 * time.Hour, 240 * time.Hour}[rnd.IntN(6)],
			},
		}
		a.note("seed %d", seed)
		a.open(false)
		for range 60 {
			a.real += time.Duration(rnd.Int64N(int64(max(a.cfg.MaxAge, time.Minute)))) / 5
			switch rnd.IntN(15) {
			case 0:
				by := rnd.Int64N(int64(50*time.Hour)) - int64(25*time.Hour)
				if rnd.IntN(3) == 0 {
					by *= 200
				}
				a.set += by
				a.note("the clock is set by %v", time.Duration(by))
			case 1:
				a.restart()
			}
			a.expire()
			a.publish()
		}
	}
}

// The elapsed time that Ages.Since returns does not include jumps of the wall clock.
func TestSince(t *testing.T) {
	const hour = int64(time.Hour)
	c := new(clock.Ages)
	c.Start(clock.Saved{}, clock.Reading{}, 100*hour)
	now := func(wall int64, mono time.Duration) int64 { aged, _ := c.Now(wall, mono); return aged }
	now(301*hour, time.Hour)
	for _, tc := range []struct {
		then int64
		want time.Duration
	}{
		{99 * hour, 4 * time.Hour},
		{100*hour + hour/2, 150 * time.Minute},
		{302 * hour, time.Hour},
		{50 * hour, 3 * time.Hour}, // this is more than a day before the clock's start, so only the 3 hours since the start count
	} {
		if got := c.Since(tc.then, now(303*hour, 3*time.Hour)); got != tc.want {
			t.Errorf("since %v: %v, want %v", time.Duration(tc.then), got, tc.want)
		}
	}
}

// The duplicate window survives a restart, even if the clock was wrong before.
func TestWindowAfterRestart(t *testing.T) {
	now := time.Now()
	for _, was := range []time.Time{now.Add(-time.Minute), time.Unix(60, 0), now.Add(30 * 365 * 24 * time.Hour)} {
		dir := t.TempDir()
		n := startNode(t, dir)
		_, js := n.connect()
		createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
		must(must2(n.e.Stream("S")).propose((&command.Publish{
			Time: was.UnixNano(), Steady: was.UnixNano(), Subject: "s", Header: []byte("NATS/1.0\r\nNats-Msg-Id: i\r\n\r\n"),
		}).AppendTo(nil)))
		n.crash()
		n = startNode(t, dir)
		_, js = n.connect()
		m := &nats.Msg{Subject: "s", Header: nats.Header{"Nats-Msg-Id": {"i"}}}
		if ack, err := js.PublishMsg(testContext(t), m); err != nil || !ack.Duplicate {
			t.Errorf("stored at %v: %+v, %v", was.UTC(), ack, err)
		}
		n.stop()
	}
}

// A board without a real-time clock still detects a duplicate message ID after a power cut, however
// long it has been running.
func TestWindowOfBoardWithoutClock(t *testing.T) {
	ctx, dir, clock := testContext(t), t.TempDir(), new(leaping)
	start := func(by time.Duration) (*node, jetstream.JetStream) {
		clock.by.Store(int64(by))
		n := startNode(t, dir, func(o *Options) { o.Now = clock.now })
		_, js := n.connect()
		return n, js
	}
	n, js := start(0)
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	for hours := range 3 {
		n.stop()
		n, js = start(time.Duration(hours) * time.Hour)
	}
	must(js.Publish(ctx, "s", nil, jetstream.WithMsgID("i")))
	n.crash()
	_, js = start(-time.Duration(time.Now().UnixNano()) + time.Minute)
	if ack := must(js.Publish(ctx, "s", nil, jetstream.WithMsgID("i"))); !ack.Duplicate {
		t.Errorf("stored twice: %+v", ack)
	}
}

// leaping is a clock whose wall time can be set.
type leaping struct{ by atomic.Int64 }

// now returns a time whose wall reading is shifted by l.by and whose monotonic reading is not.
// time.Now returns such times after the system's clock was set. Package time has no way to
// construct one.
func (l *leaping) now() time.Time {
	now := time.Now()
	leapt := now.Add(time.Duration(l.by.Load()))
	// In a time.Time with a monotonic reading, the first word holds the wall time and the second
	// the monotonic time.
	*(*uint64)(unsafe.Pointer(&now)) = *(*uint64)(unsafe.Pointer(&leapt))
	return now
}

// expiresIn returns when the next message of a stream expires.
func expiresIn(t *testing.T, n *node, name string) time.Duration {
	t.Helper()
	s := must2(n.e.Stream(name))
	s.replica.Lock()
	defer s.replica.Unlock()
	at, ok := s.replica.Machine.NextExpiry()
	if !ok {
		t.Fatalf("nothing of %s is going to expire: %+v", name, s.replica.Store.State())
	}
	return time.Duration(at - n.e.clock.Aged(n.e.o.Now()))
}

// A board without a clock battery first boots with its clock in 1970, and later with the right
// time. Messages stored in "1970" are kept as long as any others, regardless of restarts and of the
// timestamps in other streams.
func TestBoardWithoutClock(t *testing.T) {
	const month = 30 * 24 * time.Hour
	for _, stop := range []bool{true, false} {
		t.Run(fmt.Sprintf("stop=%v", stop), func(t *testing.T) {
			ctx, dir, clock := testContext(t), t.TempDir(), new(leaping)
			start := func() (*node, jetstream.JetStream) {
				n := startNode(t, dir, func(o *Options) { o.Now = clock.now })
				_, js := n.connect()
				return n, js
			}
			n, js := start()
			createStream(t, js, jetstream.StreamConfig{Name: "A", Subjects: []string{"a"}})
			createStream(t, js, jetstream.StreamConfig{Name: "B", Subjects: []string{"b"}, MaxAge: month})
			must(js.Publish(ctx, "a", nil))
			n.end(stop)
			for i, by := range []time.Duration{-time.Duration(time.Now().UnixNano()) + time.Minute, 0, 0, 0} {
				clock.by.Store(int64(by))
				n, js = start()
				must(js.Publish(ctx, "b", nil))
				if left := expiresIn(t, n, "B"); left > month || left < month-10*time.Minute {
					t.Errorf("start %d: the first message expires in %v", i, left)
				}
				if st := must2(n.e.Stream("B")).State(); st.Msgs != uint64(i)+1 {
					t.Errorf("start %d: %+v", i, st)
				}
				n.end(stop)
			}
		})
	}
}

// New messages expire on time even if the stream's newest message was days old when the server
// started, and even after the wall clock was set.
func TestExpiryAfterQuietStart(t *testing.T) {
	ctx, dir, clock := testContext(t), t.TempDir(), new(leaping)
	n := startNode(t, dir)
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "TTL", Subjects: []string{"ttl.*"}, AllowMsgTTL: true})
	createStream(t, js, jetstream.StreamConfig{Name: "AGE", Subjects: []string{"age"}, MaxAge: time.Hour})
	old := time.Now().Add(-72 * time.Hour).UnixNano()
	must(must2(n.e.Stream("TTL")).propose((&command.Publish{Time: old, Steady: old, Subject: "ttl.old"}).AppendTo(nil)))
	n.stop()
	n = startNode(t, dir, func(o *Options) { o.Now = clock.now })
	nc, js := n.connect()
	for _, by := range []time.Duration{0, 2 * time.Hour, -100 * time.Hour, 50 * time.Hour} {
		clock.by.Store(int64(by))
		must(nc.RequestMsgWithContext(ctx, &nats.Msg{Subject: "ttl.lock", Header: nats.Header{"Nats-TTL": {"1h"}}}))
		must(js.Publish(ctx, "age", nil))
		for _, name := range []string{"TTL", "AGE"} {
			if left := expiresIn(t, n, name); left > time.Hour || left < time.Hour-5*time.Minute {
				t.Errorf("%s, the clock set by %v: expires in %v", name, by, left)
			}
			if err := must(js.Stream(ctx, name)).Purge(ctx); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// A message is unreadable once its TTL has passed, even if it is removed much later.
func TestExpiredIsUnreadable(t *testing.T) {
	full := &fullProposer{}
	full.full.Store(true) // the log is full, so no Expire record can remove the message
	n := startNode(t, t.TempDir(), through(full, &full.Log))
	_, js := n.connect()
	ctx := testContext(t)
	stored := createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, AllowMsgTTL: true})
	s := must2(n.e.Stream("S"))
	at := time.Now().Add(-time.Hour).UnixNano()
	for _, ttl := range []string{"59m", "2h", "59m", "59m"} {
		must(s.propose((&command.Publish{Time: at, Subject: "s", Header: []byte("NATS/1.0\r\nNats-TTL: " + ttl + "\r\n\r\n")}).AppendTo(nil)))
	}
	if m := must(stored.GetLastMsgForSubject(ctx, "s")); m.Sequence != 2 {
		t.Errorf("the last message is %d", m.Sequence)
	}
	if m := must(stored.GetMsg(ctx, 1, jetstream.WithGetMsgSubject("s"))); m.Sequence != 2 {
		t.Errorf("the first message is %d", m.Sequence)
	}
	if _, err := stored.GetMsg(ctx, 3); !errors.Is(err, jetstream.ErrMsgNotFound) {
		t.Errorf("message 3: %v", err)
	}
	if st := s.State(); st.Msgs != 4 {
		t.Errorf("%+v", st)
	}
}

// Reads find the next live message after any number of expired messages that are not removed yet.
func TestReadBehindExpired(t *testing.T) {
	full := &fullProposer{}
	full.full.Store(true) // the log is full, so no Expire record can remove the messages
	n := startNode(t, t.TempDir(), through(full, &full.Log))
	nc, js := n.connect()
	for _, cfg := range []jetstream.StreamConfig{
		{Name: "AGE", Subjects: []string{"age"}, MaxAge: time.Hour, AllowDirect: true},
		{Name: "TTL", Subjects: []string{"ttl"}, AllowMsgTTL: true, AllowDirect: true},
	} {
		createStream(t, js, cfg)
		s := must2(n.e.Stream(cfg.Name))
		now, old := time.Now().UnixNano(), 2*requests.MaxExpired
		if cfg.AllowMsgTTL {
			old = 10
		}
		for i := range old + 1 {
			c := command.Publish{Time: now - int64(2*time.Hour), Subject: cfg.Subjects[0], Header: []byte("NATS/1.0\r\nNats-TTL: 1h\r\n\r\n")}
			if !cfg.AllowMsgTTL {
				c.Header = nil
			}
			if i == old {
				c.Time, c.Header, c.Data = now, nil, []byte("new")
			}
			must(s.propose(c.AppendTo(nil)))
		}
		for _, batch := range []string{"", `,"batch":3`} {
			m := must(nc.Request("$JS.API.DIRECT.GET."+cfg.Name, []byte(`{"seq":1,"next_by_subj":"`+cfg.Subjects[0]+`"`+batch+`}`), testwait.Patience))
			if string(m.Data) != "new" || batch != "" && m.Header.Get("Nats-Num-Pending") != "0" {
				t.Errorf("%s%s: %q %v, want the message that has not expired", cfg.Name, batch, m.Data, m.Header)
			}
		}
		if st := s.State(); st.Msgs != uint64(old)+1 {
			t.Errorf("%+v", st)
		}
	}
}

// Consumers skip an expired message that is not removed yet.
func TestExpiredIsNotDelivered(t *testing.T) {
	for _, kind := range []string{"file", "memory"} {
		t.Run(kind, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				n := startNodeOn(t, t.TempDir(), broker.Options{NoListen: true})
				nc := must(nats.Connect("", nats.InProcessServer(n.srv)))
				defer nc.Close()
				request := func(m *nats.Msg) *nats.Msg {
					ctx, cancel := context.WithTimeout(context.Background(), testwait.Patience)
					defer cancel()
					return must(nc.RequestMsgWithContext(ctx, m))
				}
				call := func(subject, body string) {
					t.Helper()
					if m := request(&nats.Msg{Subject: "$JS.API." + subject, Data: []byte(body)}); strings.Contains(string(m.Data), `"error"`) {
						t.Fatalf("%s: %s", subject, m.Data)
					}
				}
				next := func(how string) string {
					m := request(&nats.Msg{Subject: "$JS.API.CONSUMER.MSG.NEXT.S.C", Data: []byte(`{"batch":1,` + how + `}`)})
					return string(m.Data) + m.Header.Get("Status")
				}
				publish := func(data, ttl string) {
					request(&nats.Msg{Subject: "s", Data: []byte(data), Header: nats.Header{"Nats-TTL": {ttl}}})
				}
				call("STREAM.CREATE.S", `{"name":"S","subjects":["s"],"allow_msg_ttl":true,"storage":"`+kind+`"}`)
				call("CONSUMER.CREATE.S.C", `{"stream_name":"S","config":{"name":"C","ack_policy":"explicit","ack_wait":1020000000}}`)
				publish("short", "1s")
				publish("again", "2s")
				time.Sleep(time.Second + 10*time.Millisecond)
				if got := next(`"no_wait":true`); got != "again" {
					t.Errorf("%q is delivered, want the message that has not expired", got)
				}
				go func() {
					time.Sleep(5 * time.Second)
					publish("long", "1h")
				}()
				if got := next(`"expires":20000000000`); got != "long" {
					t.Errorf("%q is delivered, want the message that comes later", got)
				}
			})
		})
	}
}

// A message that an edge sends late keeps its timestamp, and stays at the hub for the full maximum
// age.
func TestIngestedAge(t *testing.T) {
	n := startNode(t, t.TempDir())
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, MaxAge: time.Hour, AllowMsgTTL: true})
	s := must2(n.e.Stream("S"))
	sent := time.Now().Add(-5 * time.Hour).UnixNano()
	done := make(chan error, 1)
	s.Ingest(&command.Ingest{
		Edge: "E", Incarnation: 1, Base: 1, First: 1, Through: 2, PrevChain: exportdata.Seed([16]byte{}, 1, 1),
		Msgs: []command.IngestMsg{
			{Seq: 1, Time: sent, Subject: "s"},
			{Seq: 2, Time: sent + 1, Subject: "s", Header: []byte("NATS/1.0\r\nNats-TTL: 30m\r\n\r\n")},
		},
	}, func(_ command.Position, err error) { done <- err })
	n.e.Kick()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if m := must(must(js.Stream(testContext(t), "S")).GetMsg(testContext(t), 1)); m.Time.UnixNano() != sent {
		t.Errorf("the message is of %v", m.Time)
	}
	for _, want := range []time.Duration{30 * time.Minute, time.Hour} {
		if left := expiresIn(t, n, "S"); left > want+time.Minute || left < want-5*time.Minute {
			t.Errorf("expires in %v, want %v", left, want)
		}
		must(s.propose((&command.DeleteMsg{Seq: 2}).AppendTo(nil)))
	}
}

// An older version, which logs no clock readings, stores messages between two runs of this version.
// Those messages must not be treated as being as old as earlier messages from an edge.
func TestAgesOfOlderProgram(t *testing.T) {
	dir, clock := t.TempDir(), new(leaping)
	start := func(after time.Duration) *node {
		clock.by.Store(int64(after))
		return startNode(t, dir, func(o *Options) { o.Now = clock.now })
	}
	n := start(0)
	_, js := n.connect()
	createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, MaxAge: time.Hour})
	s := must2(n.e.Stream("S"))
	done := make(chan error, 1)
	s.Ingest(&command.Ingest{
		Edge: "E", Incarnation: 1, Base: 1, First: 1, Through: 1, PrevChain: exportdata.Seed([16]byte{}, 1, 1),
		Msgs: []command.IngestMsg{{Seq: 1, Time: time.Now().Add(-5 * time.Hour).UnixNano(), Subject: "s"}},
	}, func(_ command.Position, err error) { done <- err })
	n.e.Kick()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	stored := filepath.Dir(n.e.dir.StoreFile(s.replica.Group))
	n.stop()
	db := must(msgstore.Open(stored, msgstore.Options{}))
	must(db.Append(storage.Message{Time: time.Now().Add(3 * time.Hour).UnixNano(), Subject: "s"}))
	if !db.Freeze(db.Applied(), nil) {
		t.Fatal("not frozen")
	}
	if err := errors.Join(db.Checkpoint(), db.Close()); err != nil {
		t.Fatal(err)
	}
	n = start(3 * time.Hour)
	s = must2(n.e.Stream("S"))
	s.replica.Lock()
	due := s.replica.Machine.Due(0, n.e.clock.Aged(n.e.o.Now()))
	s.replica.Unlock()
	if due.Below > 2 {
		t.Errorf("messages below %d are due", due.Below)
	}
}

// Jumps of the wall clock do not affect consumers' timers. Redeliveries happen on time, and no
// active consumer is deleted as inactive.
func TestTimersAndLeaps(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		by   time.Duration
	}{{"ahead", 400 * 24 * time.Hour}, {"back", -400 * 24 * time.Hour}} {
		t.Run(tc.name, func(t *testing.T) {
			const ackWait = 200 * time.Millisecond
			clock := new(leaping)
			n := startNode(t, t.TempDir(), func(o *Options) { o.Now = clock.now })
			_, js := n.connect()
			ctx := testContext(t)
			createStream(t, js, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
			for range 2 {
				must(js.Publish(ctx, "s", nil))
			}
			again := must(js.CreateConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "AGAIN", AckPolicy: jetstream.AckExplicitPolicy, AckWait: ackWait}))
			later := must(js.CreateConsumer(ctx, "S", jetstream.ConsumerConfig{Durable: "LATER", AckPolicy: jetstream.AckExplicitPolicy, AckWait: time.Hour}))
			used := must(js.CreateConsumer(ctx, "S", jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy, InactiveThreshold: time.Hour}))
			take := func(c jetstream.Consumer) uint64 {
				t.Helper()
				m, err := c.Next(jetstream.FetchMaxWait(testwait.Patience))
				if err != nil {
					t.Fatal(err)
				}
				return must(m.Metadata()).NumDelivered
			}
			take(later)
			begun := time.Now()
			for range must(again.Fetch(2, jetstream.FetchMaxWait(testwait.Patience))).Messages() {
			}
			clock.by.Store(int64(tc.by))
			if n, after := take(again), time.Since(begun); n != 2 || after < ackWait {
				t.Fatalf("delivery %d after %v, want the second after %v", n, after, ackWait)
			}
			if n := take(later); n != 1 {
				t.Fatal("a message was delivered again before its time")
			}
			if _, err := later.Next(jetstream.FetchMaxWait(300 * time.Millisecond)); err == nil {
				t.Fatal("a message was delivered again before its time")
			}
			info := must(used.Info(ctx))
			if d := time.Since(info.TimeStamp.Add(-tc.by)).Abs(); d > time.Minute {
				t.Errorf("the answer is of %v", info.TimeStamp)
			}
			last := must(later.Info(ctx)).Delivered.Last
			if d := time.Since(last.Add(-tc.by)).Abs(); d > time.Minute {
				t.Errorf("last delivered at %v", last)
			}
		})
	}
}
