package jetstream

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/bubble"
)

// A consumer's filter is applied even if it equals the stream's subjects. The consumer does not get
// messages that were stored under subjects that the stream had earlier, or that a transform has
// moved to other subjects.
func TestFilterEqualToSubjects(t *testing.T) { bubble.Test(t, testFilterEqualToSubjects) }

func testFilterEqualToSubjects(t *testing.T) {
	n := startInProcess(t, t.TempDir())
	_, js := n.connect()
	ctx := testContext(t)
	fetch := func(c jetstream.Consumer) string {
		t.Helper()
		var got []string
		for m := range must(c.FetchNoWait(10)).Messages() {
			got = append(got, m.Subject())
			if err := m.DoubleAck(ctx); err != nil {
				t.Error(err)
			}
		}
		return strings.Join(got, " ")
	}
	for _, tc := range []struct {
		name     string
		cfg      jetstream.StreamConfig
		edit     []string // the subjects after the update; nil: unchanged
		publish  []string
		a, b     string // the subject filters of the two consumers
		gotA     string
		gotB     string
		pendingA uint64
	}{
		{
			name: "WORK", cfg: jetstream.StreamConfig{Subjects: []string{"s.a.>", "s.b.>"}, Retention: jetstream.WorkQueuePolicy},
			edit: []string{"s.a.>"}, publish: []string{"s.a.1", "s.b.1", "s.b.2", "s.a.2", "s.a.3"},
			a: "s.a.>", gotA: "s.a.1 s.a.2 s.a.3", pendingA: 3, b: "s.b.>", gotB: "s.b.1 s.b.2",
		},
		{
			name: "MAPPED", cfg: jetstream.StreamConfig{
				Subjects:         []string{"m.a.>"},
				SubjectTransform: &jetstream.SubjectTransformConfig{Source: "m.a.*", Destination: "t.{{wildcard(1)}}"},
			},
			publish: []string{"m.a.1", "m.a.2"}, a: "m.a.>", b: "t.>", gotB: "t.1 t.2",
		},
	} {
		tc.cfg.Name = tc.name
		s := createStream(t, js, tc.cfg)
		a := must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "A", FilterSubject: tc.a}))
		b := must(s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "B", FilterSubject: tc.b}))
		for _, subject := range tc.publish {
			must(js.Publish(ctx, subject, nil))
		}
		if tc.edit != nil {
			tc.cfg.Subjects = tc.edit
			must(js.UpdateStream(ctx, tc.cfg))
		}
		if got := must(a.Info(ctx)).NumPending; got != tc.pendingA {
			t.Errorf("%s: %d messages pending for %s, want %d", tc.name, got, tc.a, tc.pendingA)
		}
		if got := fetch(a); got != tc.gotA {
			t.Errorf("%s: %s gets %q, want %q", tc.name, tc.a, got, tc.gotA)
		}
		if got := fetch(b); got != tc.gotB {
			t.Errorf("%s: %s gets %q, want %q", tc.name, tc.b, got, tc.gotB)
		}
	}
}
