package jetstream

import (
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/space"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/bubble"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
)

// plant is a node whose account LINE shares "s.>" with OFFICE as a stream, and with ARCHIVE as a
// request to a service. Its tests run in a bubble.
type plant struct{ *node }

func startPlant(t *testing.T, dir string, tweak ...func(*Options)) plant {
	t.Helper()
	bo := broker.Options{NoListen: true, Accounts: []broker.AccountOptions{
		{
			Name: "LINE", Exports: []accounts.Export{{Subject: "s.>"}},
			Imports: []accounts.Import{{Service: true, Account: "ARCHIVE", Subject: "s.>"}},
		},
		{Name: "OFFICE", Imports: []accounts.Import{{Account: "LINE", Subject: "s.>", To: "line.>"}}},
		{Name: "ARCHIVE", Exports: []accounts.Export{{Service: true, Subject: "s.>"}}},
	}}
	return plant{startNodeOn(t, dir, bo, append(tweak, func(o *Options) {
		o.Accounts = map[string]AccountLimits{"LINE": {}, "OFFICE": {}, "ARCHIVE": {}}
	})...)}
}

func (p plant) account(name string) *broker.Account { return p.srv.Account().Named(name) }

func (p plant) create(account string, cfg api.StreamConfig, plan ...Plan) (s *Stream) {
	p.e.Place(func(placer Placer) { s = must(placer.Create(account, &cfg, append(plan, Plan{})[0])) })
	return s
}

// send publishes in LINE, and returns the streams that lack the message.
func (p plant) send(subj, data string, r *broker.Confirmation) []broker.Lack {
	p.t.Helper()
	done := make(chan []broker.Lack, 2)
	r.Done = func(lacks []broker.Lack) { done <- lacks }
	p.account("LINE").PublishCheckedWithConfirmation(&wire.Event{Subject: []byte(subj), Reply: []byte("answers"), Data: []byte(data)}, r)
	synctest.Wait()
	if len(done) != 1 {
		p.t.Fatalf("the receipt for %q has completed %d times", data, len(done))
	}
	return <-done
}

// lack fails the test unless lacks has exactly the streams in want, in the form ACCOUNT/NAME CAUSE.
func (p plant) lack(lacks []broker.Lack, want ...string) []broker.Lack {
	p.t.Helper()
	causes := map[broker.Cause]string{broker.RetryLater: "later", broker.Rejected: "rejected", broker.OutcomeUnknown: "unknown"}
	var got []string
	for _, l := range lacks {
		got = append(got, fmt.Sprintf("%s/%s %s", l.Stream.Account, l.Stream.Name, causes[l.Cause]))
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		p.t.Fatalf("the message is lacking in %+v, want %q", lacks, want)
	}
	return lacks
}

// hold fails the test unless the streams have stored that many messages durably.
func (p plant) hold(n uint64, streams ...*Stream) {
	p.t.Helper()
	for _, s := range streams {
		if got := s.DurableState().Last; got != n {
			p.t.Fatalf("%s/%s has stored %d messages, want %d", s.Account(), s.Name(), got, n)
		}
	}
}

// listen counts the messages on a subject.
func (p plant) listen(account, subj string) *atomic.Int64 {
	n := new(atomic.Int64)
	must(p.account(account).Handle(subj, func(*broker.Msg) { n.Add(1) }))
	return n
}

func reconfigure(t *testing.T, s *Stream, change func(*api.StreamConfig)) {
	t.Helper()
	if err := s.Reconfigure(change); err != nil {
		t.Fatal(err)
	}
}

func TestReceiptWaitsForEveryStream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := startPlant(t, t.TempDir())
		p.lack(p.send("s.1", "no stream captures this", &broker.Confirmation{}))
		line := p.create("LINE", api.StreamConfig{Name: "S", Subjects: []string{"s.>"}, Storage: api.MemoryStorage})
		office := p.create("OFFICE", api.StreamConfig{Name: "S", Subjects: []string{"line.>"}, NoAck: true})
		archive := p.create("ARCHIVE", api.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
		answers := p.listen("LINE", "answers")

		var stored []uint64
		p.account("LINE").PublishCheckedWithConfirmation(&wire.Event{Subject: []byte("s.1"), Reply: []byte("answers")}, &broker.Confirmation{Done: func(lacks []broker.Lack) {
			stored = append(stored, line.DurableState().Last, office.DurableState().Last, archive.DurableState().Last, uint64(len(lacks)))
		}})
		synctest.Wait()
		if want := []uint64{1, 1, 1, 0}; !slices.Equal(stored, want) {
			t.Errorf("when the receipt completed, the streams' sequences and the lacks were %v, want %v", stored, want)
		}
		if answers.Load() != 0 {
			t.Error("a stream has sent a PubAck to the reply subject")
		}
	})
}

func TestHeldMessageGoesOnlyWhereItLacks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := startPlant(t, t.TempDir())
		line := p.create("LINE", api.StreamConfig{Name: "S", Subjects: []string{"s.>"}, MaxMsgSize: 20})
		office := p.create("OFFICE", api.StreamConfig{Name: "S", Subjects: []string{"line.>"}, MaxMsgs: 1, Discard: api.DiscardNew})
		heard, heardInOffice := p.listen("LINE", "s.>"), p.listen("OFFICE", "line.>")
		p.lack(p.send("s.1", "first", &broker.Confirmation{}))
		second := p.lack(p.send("s.1", "second", &broker.Confirmation{}), "OFFICE/S later")
		second = p.lack(p.send("s.1", "second", &broker.Confirmation{Only: second}), "OFFICE/S later")
		reconfigure(t, office, func(c *api.StreamConfig) { c.MaxMsgs = 10 })
		third := p.lack(p.send("s.1", "third", &broker.Confirmation{Skip: []accounts.StreamID{second[0].Stream}}), "OFFICE/S later")
		p.hold(1, office)
		p.lack(p.send("s.1", "second", &broker.Confirmation{Only: second}))
		p.lack(p.send("s.1", "third", &broker.Confirmation{Only: third}))
		p.hold(3, line, office)
		if heard.Load() != 3 || heardInOffice.Load() != 3 {
			t.Errorf("subscribers got %d and %d messages, want 3", heard.Load(), heardInOffice.Load())
		}
		if lost := p.e.refusals.Take(); len(lost) > 0 {
			t.Errorf("held messages count as lost: %v", lost)
		}

		p.lack(p.send("s.1", "this one is too large for LINE", &broker.Confirmation{}), "LINE/S rejected")
		if lost := p.e.refusals.Take(); len(lost) != 1 {
			t.Errorf("the rejected message counts as %v", lost)
		}
		reconfigure(t, office, func(c *api.StreamConfig) { c.Sealed = true })
		held := p.lack(p.send("s.1", "sealed", &broker.Confirmation{}), "OFFICE/S later")
		if err := office.Delete(); err != nil {
			t.Fatal(err)
		}
		p.lack(p.send("s.1", "sealed", &broker.Confirmation{Only: held}))
	})
}

func TestMissingInterestIsNoSuccess(t *testing.T) {
	runInBubble(t, "no service", func(t *testing.T) {
		p := startPlant(t, t.TempDir())
		office := p.create("OFFICE", api.StreamConfig{Name: "S", Subjects: []string{"line.1"}})
		reconfigure(t, office, func(c *api.StreamConfig) { c.Subjects = []string{"line.2"} })
		office.Follow()
		p.lack(p.send("s.1", "", &broker.Confirmation{}))
		held := p.lack(p.send("s.2", "", &broker.Confirmation{}), "OFFICE/S later")
		held = p.lack(p.send("s.2", "", &broker.Confirmation{Only: held}), "OFFICE/S later")
		if err := office.Lead(); err != nil {
			t.Fatal(err)
		}
		p.lack(p.send("s.2", "", &broker.Confirmation{Only: held}))
		p.hold(1, office)
	})
	runInBubble(t, "quarantine", func(t *testing.T) {
		p := startPlant(t, t.TempDir())
		path := p.e.dir.StoreFile(p.create("LINE", api.StreamConfig{Name: "S", Subjects: []string{"s.>"}}).replica.Group)
		p.lack(p.send("s.1", "", &broker.Confirmation{}))
		p.stop()
		ruin(t, path)
		p = startPlant(t, p.dir, func(o *Options) {
			o.salvage = func(string) (msgstore.RepairReport, error) { return msgstore.RepairReport{}, syscall.EIO }
		})
		p.lack(p.send("s.1", "", &broker.Confirmation{}), "LINE/S later")
		if lost := p.e.refusals.Take(); len(lost) > 0 || len(p.e.OfflineStreams()) != 1 {
			t.Errorf("lost: %v; offline: %v", lost, p.e.OfflineStreams())
		}
	})
	runInBubble(t, "queue", func(t *testing.T) {
		p := startPlant(t, t.TempDir())
		queue := must(p.e.EnsureMQTTStream("OFFICE", mqttsession.QueueConfig(mqttsession.Limits{})))
		p.lack(p.send("s.1", "no session subscribes to this", &broker.Confirmation{}))
		queue.Follow()
		held := p.lack(p.send("s.1", "", &broker.Confirmation{}), "OFFICE/$MQTT_msgs later")
		if err := queue.Lead(); err != nil {
			t.Fatal(err)
		}
		p.lack(p.send("s.1", "", &broker.Confirmation{Only: held}))
	})
	runInBubble(t, "export", func(t *testing.T) {
		p := startPlant(t, t.TempDir())
		p.e.ExpectExports(map[string][]subject.Set{"LINE": {subject.SetOf("s.>", "t")}})
		first := p.lack(p.send("s.1", "first", &broker.Confirmation{}), "LINE/ later")
		capture := p.create("LINE", api.StreamConfig{Name: "EXPORT", Subjects: []string{"s.>"}, Metadata: map[string]string{api.MetaExport: "HUB"}})
		second := p.lack(p.send("s.1", "second", &broker.Confirmation{Skip: []accounts.StreamID{first[0].Stream}}), "LINE/EXPORT later")
		p.lack(p.send("s.1", "first", &broker.Confirmation{Only: first}))
		heir := p.create("LINE", api.StreamConfig{Name: "HEIR", Subjects: []string{"s.>"}}, Plan{Donors: []*Stream{capture}})
		p.lack(p.send("s.1", "second", &broker.Confirmation{Only: second}))
		p.hold(1, capture, heir)
		p.e.ExpectExports(nil)
		p.lack(p.send("t", "", &broker.Confirmation{}))
	})
}

func TestRepeatFillsOnlyStreamsThatLackIt(t *testing.T) {
	for name, end := range map[string]func(*node){"crash": (*node).crash, "stop": (*node).stop} {
		runInBubble(t, name, func(t *testing.T) {
			p := startPlant(t, t.TempDir())
			p.create("LINE", api.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
			office := p.create("OFFICE", api.StreamConfig{Name: "S", Subjects: []string{"line.>"}})
			numbered := func(n uint64, repeat bool) *broker.Confirmation {
				return &broker.Confirmation{StreamsOnly: repeat, Producer: broker.Producer{Name: "press", Epoch: 7, Seq: n, FloorEpoch: 7, FloorSeq: 1}}
			}
			office.Follow()
			p.lack(p.send("s.1", "same", numbered(1, false)), "OFFICE/S later")
			if err := office.Lead(); err != nil {
				t.Fatal(err)
			}
			p.lack(p.send("s.1", "same", numbered(2, false)))
			end(p.node)

			p = startPlant(t, p.dir)
			heard := p.listen("LINE", "s.>")
			p.lack(p.send("s.1", "same", numbered(1, true)))
			p.lack(p.send("s.1", "same", numbered(2, true)))
			p.hold(2, must2(p.e.StreamOf("LINE", "S")), must2(p.e.StreamOf("OFFICE", "S")))
			if heard.Load() != 0 {
				t.Error("a subscriber got a repeat")
			}
		})
	}
}

// gaugedDisk reports the free space that a test sets.
type gaugedDisk struct {
	vfs.FS
	free *atomic.Int64
}

func (d gaugedDisk) Free(string) (int64, error) { return d.free.Load(), nil }

func TestMQTTMargin(t *testing.T) {
	for size, margin := range map[int64]int64{1 << 30: 32 << 20, 128 << 20: 8 << 20} {
		runInBubble(t, fmt.Sprint(size), func(t *testing.T) {
			disk := gaugedDisk{vfs.OS, new(atomic.Int64)}
			disk.free.Store(size)
			p := startPlant(t, t.TempDir(), func(o *Options) { o.FS = disk })
			p.e.ReserveMargin()
			p.create("LINE", api.StreamConfig{Name: "S", Subjects: []string{"s.>"}})
			internal := p.create("LINE", api.StreamConfig{Name: "$MQTT_msgs"})
			must(p.account("LINE").NewHandlerSet(func(m *broker.Msg) {
				if part, store := m.JoinInternal(internal.Name()); store {
					internal.serving().Intake.Accept(m, part, nil)
				}
			}).Handle("s.>", broker.SetMember{}))
			with := func(free int64, r *broker.Confirmation) []broker.Lack {
				synctest.Wait()
				disk.free.Store(free)
				p.e.checkpointer.CheckSpace()
				time.Sleep(2 * space.Retry)
				return p.send("s.1", "", r)
			}
			first := broker.Producer{Name: "press", Epoch: 1, Seq: 1}
			p.lack(with(margin+space.LowWater+4096, &broker.Confirmation{Producer: first}))
			p.lack(with(margin+space.LowWater-4096, &broker.Confirmation{}), "LINE/S later")
			held := p.lack(with(space.LowWater-1, &broker.Confirmation{}), "LINE/$MQTT_msgs later", "LINE/S later")
			p.lack(p.send("s.1", "", &broker.Confirmation{Producer: first, StreamsOnly: true}))
			held = p.lack(with(space.LowWater, &broker.Confirmation{Only: held}), "LINE/S later")
			p.lack(with(size, &broker.Confirmation{Only: held}))
			p.hold(3, internal)
		})
	}
}

// idleClient is an MQTT connection that fetches nothing.
type idleClient struct{}

func (idleClient) Ready()      {}
func (idleClient) Ended(error) {}

func TestNewSessionUsesMQTTMargin(t *testing.T) {
	runInBubble(t, "full disk", func(t *testing.T) {
		disk := gaugedDisk{vfs.OS, new(atomic.Int64)}
		disk.free.Store(1 << 30)
		p := startPlant(t, t.TempDir(), func(o *Options) { o.FS = disk })
		sessions := p.e.ServeSessions(mqttsession.Options{})
		for _, c := range []struct {
			free           int64
			full, admitted bool
		}{{1 << 30, false, true}, {space.LowWater, true, true}, {space.LowWater - 1, true, false}, {space.LowWater, true, true}} {
			synctest.Wait()
			disk.free.Store(c.free)
			p.e.checkpointer.CheckSpace()
			time.Sleep(2 * space.Retry)
			for _, account := range []string{"LINE", "OFFICE"} {
				if account == "OFFICE" && !c.full { // its first client comes when the disk is full
					continue
				}
				req := &mqttsession.Connect{ClientID: fmt.Sprint(time.Now().UnixNano()), Expiry: mqttsession.Never}
				_, _, err := sessions.Connect(t.Context(), account, req, idleClient{})
				if (err == nil) != c.admitted || p.e.Full() != c.full {
					t.Errorf("%s, %+v: full is %v, and CONNECT returns %v", account, c, p.e.Full(), err)
				}
			}
		}
	})
}
