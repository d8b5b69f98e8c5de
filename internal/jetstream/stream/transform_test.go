package stream

import (
	"slices"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

func TestTransform(t *testing.T) {
	for _, tc := range []struct {
		source, destination, subject, want string // an empty want means that the transform must not match the subject
	}{
		{"", "x.>", "a.b", "x.a.b"},
		{"", "", "a.b", "a.b"},
		{"a.>", "b.>", "a.c.d", "b.c.d"},
		{"a.>", "b.>", "c", ""},
		{"a.*.*", "$2.$1", "a.x.y", "y.x"},
		{"a.*", "b.{{wildcard(1)}}.c", "a.x", "b.x.c"},
		{"a.*", "b.{{ Wildcard( 1 ) }}", "a.x", "b.x"},
		{"a.*.>", "b.*.>", "a.x.y.z", "b.x.y.z"},
		{"a", "b", "a", "b"},
		// Partition numbers match nats-server's: FNV-1a over the tokens.
		{"a.*", "a.{{partition(10,1)}}", "a.foo", "a.3"},
		{"t1.*.*.*", "x.{{partition(3)}}", "t1.aa.bb.cc", "x.2"},
		{"a.*.*", "x.{{left(1,2)}}.{{Split(2,-)}}", "a.bcd.e-f", "x.bc.e.f"},
	} {
		tr, err := NewTransform(tc.source, tc.destination)
		if err != nil {
			t.Errorf("%q to %q: %v", tc.source, tc.destination, err)
			continue
		}
		if got, ok := tr.Apply(tc.subject); got != tc.want || ok != (tc.want != "") {
			t.Errorf("%q to %q: %q becomes %q, want %q", tc.source, tc.destination, tc.subject, got, tc.want)
		}
	}
	for _, tc := range [][2]string{
		{"a..b", "x"},
		{"a.>", "x"},
		{"a", "x.>"},
		{"a.*", "$2"},
		{"a", "*"},
		{"a.*", "{{unknown(1)}}"},
		{"a", "x..y"},
		{"a", ""},
	} {
		if _, err := NewTransform(tc[0], tc[1]); err == nil {
			t.Errorf("%q to %q is accepted", tc[0], tc[1])
		}
	}
}

func TestTransformBeforeStoring(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) {
		c.SubjectTransform = &api.SubjectTransform{Source: "in.*", Destination: "out.$1"}
		c.MaxMsgsPer = 1
	})
	apply(t, m, pub(1, "in.a", "1"))
	apply(t, m, pub(1, "other", "2"))
	apply(t, m, pub(1, "in.a", "3"))
	if got := seqs(t, m); !slices.Equal(got, []uint64{2, 3}) {
		t.Errorf("holds %v", got)
	}
	if _, ok := m.store.Subject("out.a"); !ok {
		t.Error("not stored under the new subject")
	}
}

// A random token in a subject is the same in every replay, and differs between messages.
func TestRandomSubjectsAreReplayed(t *testing.T) {
	var first string
	for range 3 {
		m := newMachine(t, func(c *api.StreamConfig) {
			c.SubjectTransform = &api.SubjectTransform{Source: "a", Destination: "x.{{random(1000)}}"}
		})
		for range 5 {
			apply(t, m, pub(1, "a", ""))
		}
		if n := m.store.State().Subjects; n < 3 {
			t.Errorf("%d subjects for 5 messages", n)
		}
		if got := held(t, m); first == "" {
			first = got
		} else if got != first {
			t.Errorf("holds %q, and %q before", got, first)
		}
	}
}

func TestPurgeMovesTheStreamAhead(t *testing.T) {
	for _, c := range []struct {
		purge command.Purge
		next  uint64
	}{
		{command.Purge{Seq: 10}, 10},
		{command.Purge{Seq: 10, Subject: ">"}, 10},
		{command.Purge{Seq: 10, Subject: "a"}, 3},
		{command.Purge{Seq: 2}, 3},
		{command.Purge{Seq: 1<<64 - 1}, 3},
	} {
		m := newMachine(t, nil)
		apply(t, m, pub(1, "a", ""))
		apply(t, m, pub(1, "a", ""))
		apply(t, m, c.purge.AppendTo(nil))
		if r := apply(t, m, pub(1, "a", "")); r.Seq != c.next {
			t.Errorf("%+v: the next message is %d, want %d", c.purge, r.Seq, c.next)
		}
	}
}

func TestMarkers(t *testing.T) {
	m := newMachine(t, func(c *api.StreamConfig) {
		c.MaxAge, c.SubjectDeleteMarkerTTL, c.AllowMsgTTL, c.AllowRollup = 10*time.Second, 5*time.Second, true, true
	})
	apply(t, m, pub(1*sec, "a", ""))                   // sequence 1
	apply(t, m, pub(2*sec, "a", ""))                   // sequence 2: the last message of its subject
	apply(t, m, pub(2*sec, "b", "", "Nats-TTL", "1s")) // its TTL is raised to the marker TTL
	if r := apply(t, m, (&command.Expire{Now: 6 * sec}).AppendTo(nil)); r.Removed != 0 {
		t.Errorf("removed %d before a marker would be", r.Removed)
	}
	apply(t, m, (&command.Expire{Now: 7 * sec}).AppendTo(nil)) // b expires and gets a delete marker with sequence 4
	apply(t, m, (&command.Expire{Now: 12 * sec}).AppendTo(nil))
	var subjects []string
	for _, seq := range seqs(t, m) {
		msg, err := m.store.Load(seq)
		if err != nil {
			t.Fatal(err)
		}
		subjects = append(subjects, msg.Subject)
		if want := "NATS/1.0\r\nNats-Marker-Reason: MaxAge\r\nNats-TTL: 5s\r\nNats-Rollup: sub\r\n\r\n"; string(msg.Header) != want {
			t.Errorf("marker %d: %q", seq, msg.Header)
		}
	}
	if !slices.Equal(subjects, []string{"a"}) { // the delete marker of subject b has expired, and no new marker has replaced it
		t.Errorf("left: %v", subjects)
	}
	apply(t, m, (&command.Expire{Now: 17 * sec}).AppendTo(nil))
	if got := seqs(t, m); len(got) != 0 {
		t.Errorf("left: %v", got)
	}
}
