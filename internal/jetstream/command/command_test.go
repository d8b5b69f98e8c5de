package command

import (
	"bytes"
	"reflect"
	"testing"

	"petiole/internal/nats/access/guard"
	"petiole/storage"
)

// decoder is a command of any kind.
type decoder interface {
	AppendTo([]byte) []byte
	Decode([]byte) error
}

var samples = []decoder{
	&Publish{Time: 1700000000000000000, Steady: 1700000000000000042, Subject: "orders.new", Header: []byte("NATS/1.0\r\nA: b\r\n\r\n"), Data: []byte("x")},
	&Publish{Time: -1, Subject: "a", Data: []byte{}},
	&Batch{Msgs: []Publish{{Time: 1, Subject: "a", Data: []byte("x")}, {Time: 2, Subject: "b", Header: []byte("h"), Data: []byte{}}}},
	&Fast{Batch: 1 << 40, Time: 1, Steady: 2, Subject: "a", Header: []byte("h"), Data: []byte("x")},
	&Produced{Time: 1, Subject: "a", Data: []byte("x")},
	&Produced{Producer{"p", Sequence{1 << 50, 7}, Sequence{3, 4}}, Publish{Time: 1, Steady: 2, Subject: "a", Header: []byte("h"), Data: []byte("x")}},
	&Purge{Subject: "a.*", Seq: 7, Keep: 1},
	&SetConfig{JSON: []byte(`{"name":"S"}`)},
	&Expire{Now: 1700000000000000000},
	&Expire{Time: 1700000000000000000, Aged: 1600000000000000000, Below: 1 << 40, Seqs: []uint64{7, 1 << 40, 3}},
	&Lost{Seq: 1 << 40, Time: 1700000000000000000},
	&Skip{To: 1 << 40, More: 1000, Time: 1700000000000000000},
	&Acked{Seq: 9},
	&Sweep{Max: 1000},
	&Sweep{Removal: 3, Remove: 500},
	&Sweep{Removal: 3, Remove: 500, Subjects: []string{"a", "b.c"}, Last: true},
	&StreamCreate{Group: 2, UID: [16]byte{1, 2}, Created: 5, Name: "S", Config: []byte("{}")},
	&StreamDelete{Group: 2},
	&Reduced{
		Time: 9, Step: 1 << 40, Reset: true, Msgs: []storage.Message{{Time: 7, Subject: "a", Header: []byte("h"), Data: []byte("x")}},
		State: []storage.KV{{Key: "k", Value: []byte("v")}},
	},
	&SessionConnect{ClientID: "c", Owner: "o", Epoch: 1 << 50, Expiry: Never, Window: 9, Clean: true, Will: &Will{Subject: "a", Header: []byte("h"), Data: []byte("x"), Retain: true, Delay: 5}},
	&SessionUpdate{
		Epoch: 3, Received: []uint16{1}, Completed: []uint16{2, 65535}, Released: []uint16{4}, Opened: []Inbound{{5, 3, 6, 1 << 63}},
		Unsubscribed: []string{"b"}, Subscribed: []Subscription{{Filter: "a/#", Subjects: []string{"a.>", "a"}, ID: 7, QoS: 2, NoLocal: true, Place: 8}}, RetainedSent: []string{"c"},
	},
	&SessionUpdate{Epoch: 3, Permits: []Permit{{"a/#", guard.Access{{Allow: []string{"a.b.>"}, Deny: []string{"a.b.c"}}}}, {"b", nil}}},
	&SessionUpdate{Epoch: 3, Grant: Grant{9, "claims"}},
	&SessionClose{Epoch: 3, At: -4, Expiry: 5, DropWill: true},
	&SessionSweep{Free: 100},
	&SessionSweep{Group: "g"},
	&SessionSweep{Group: "g", Passed: []uint64{3, 300}},
	&Copy{Key: "k", Misses: Misses{Missed: 1, Unseen: 2, Examined: 3, Recent: 4, MissedAt: 5, Repeats: 6, RepeatedAt: 7}, Epochs: []Epoch{{ID: 1}}},
	&Copy{
		Key: "k", Time: 9, Steady: 8, From: CopyPosition{Origin: "o", Through: 1, Step: 1, Skipped: 2},
		To:    CopyPosition{Origin: "o", Through: 5, Epoch: 3, Version: 4, Newest: CopyPoint{5, -6}, Selection: 7, Stop: StopRestored},
		Msgs:  []CopyMsg{{Seq: 2, Time: 1, Subject: "a", Data: []byte("x")}, {Seq: 5, Floor: 2, Time: 12, Subject: "a", Header: []byte("h"), Data: []byte{}}},
		First: 2, Drop: []storage.Span{{First: 3, Last: 4}}, Epochs: []Epoch{{ID: 3, Version: 2, Last: 1}},
	},
	&Load{
		Time: 9, Steady: 8, Through: 5, Origins: []LoadedOrigin{{"k", 4}}, Msgs: []storage.Message{{Seq: 2, Time: 1, Subject: "a", Data: []byte("x")}},
		Exports: []LoadedExport{{"E", [16]byte{3}, Position{Incarnation: 2, Through: 9, History: []ChainPoint{{9, [16]byte{1}}}, Past: []IncarnationEnd{{1, 4}}}}},
	},
	&Ingest{
		Edge: "E", UID: [16]byte{3}, Incarnation: 1, Base: 1, First: 2, Through: 5, PrevChain: [16]byte{4}, Chain: [16]byte{5},
		Gaps: []Gap{{First: 3, Last: 4, Reason: GapDeleted}},
		Msgs: []IngestMsg{{Seq: 2, Time: 1, Subject: "a", Data: []byte("x")}, {Seq: 5, Time: 2, Subject: "b", Header: []byte("h"), Data: []byte{}}},
	},
}

// empty returns a zero command of the same kind as b, or nil for an unknown kind.
func empty(b []byte) decoder {
	for _, s := range samples {
		if KindOf(s.AppendTo(nil)) == KindOf(b) {
			return reflect.New(reflect.TypeOf(s).Elem()).Interface().(decoder)
		}
	}
	return nil
}

func TestRoundTrip(t *testing.T) {
	for _, want := range samples {
		b := want.AppendTo(nil)
		got := empty(b)
		if err := got.Decode(b); err != nil {
			t.Errorf("%#v: %v", want, err)
		} else if !reflect.DeepEqual(got, want) {
			t.Errorf("got %#v, want %#v", got, want)
		}
		if err := got.Decode(append([]byte{255}, b[1:]...)); err == nil {
			t.Errorf("%T decodes a record of another kind", want)
		}
		if err := got.Decode(nil); err == nil {
			t.Errorf("%T decodes nothing", want)
		}
	}
}

func TestTruncated(t *testing.T) {
	b := samples[len(samples)-1].AppendTo(nil)
	for n := range b {
		if err := new(Ingest).Decode(b[:n]); err == nil {
			t.Fatalf("%d of %d bytes decode", n, len(b))
		}
	}
}

func TestPublishHead(t *testing.T) {
	p := samples[0].(*Publish)
	b := AppendPublishHead(nil, p.Time, p.Steady, []byte(p.Subject), len(p.Header))
	b = append(append(b, p.Header...), p.Data...)
	if !bytes.Equal(b, p.AppendTo(nil)) {
		t.Error("head, header and data are not the record")
	}
}

func TestMessages(t *testing.T) {
	for _, s := range samples {
		b := s.AppendTo(nil)
		want := 0
		switch c := s.(type) {
		case *Publish:
			want = 1
			if got := Messages(AppendPublishHead(nil, c.Time, c.Steady, c.Subject, len(c.Header))); got != 1 {
				t.Errorf("head of a message: %d", got)
			}
		case *Fast, *Produced:
			want = 1
		case *Reduced:
			want = len(c.Msgs)
		case *Batch:
			want = len(c.Msgs)
		case *Ingest:
			want = len(c.Msgs)
		case *Load:
			want = len(c.Msgs)
		case *Copy:
			want = len(c.Msgs)
		}
		if got := Messages(b); got != want {
			t.Errorf("%T: %d, want %d", s, got, want)
		}
		Messages(b[:1])
	}
	if got := Messages(nil); got != 0 {
		t.Errorf("nothing: %d", got)
	}
}

func FuzzDecode(f *testing.F) {
	for _, s := range samples {
		f.Add(s.AppendTo(nil))
	}
	f.Add([]byte{byte(KindIngest), 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f})
	f.Add([]byte("h\x00000\x00\x00\x00\x00\x00\x000\x00\x00\x00\x000")) // a time of damage without a count
	f.Fuzz(func(t *testing.T, b []byte) {
		c := empty(b)
		if c == nil || c.Decode(b) != nil {
			return
		}
		// A decoded command must survive another round trip unchanged.
		again := empty(b)
		if err := again.Decode(c.AppendTo(nil)); err != nil {
			t.Fatalf("%#v does not decode after encoding: %v", c, err)
		}
		if !reflect.DeepEqual(c, again) {
			t.Fatalf("%#v became %#v", c, again)
		}
	})
}

func FuzzPosition(f *testing.F) {
	p := Position{Incarnation: 1, Through: 9, Chain: [16]byte{1}, History: []ChainPoint{{5, [16]byte{2}}, {9, [16]byte{1}}}, Gaps: 1, Msgs: 8, Updated: 77}
	f.Add(p.AppendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		var p, q Position
		if p.Decode(b) != nil {
			return
		}
		if err := q.Decode(p.AppendTo(nil)); err != nil || !reflect.DeepEqual(p, q) {
			t.Fatalf("%+v became %+v: %v", p, q, err)
		}
	})
}
