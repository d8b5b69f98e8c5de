package stream

import (
	"math"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/storage/memstore"
)

// A limit on the size that no message reaches makes the second stream judge each message.
func TestRunsStoreWhatSingleMessagesWould(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		cfg := unlimited()
		cfg.MaxMsgs = rapid.SampledFrom([]int64{-1, 1, runLength, 400}).Draw(t, "max_msgs")
		cfg.MaxBytes = rapid.SampledFrom([]int64{-1, 1000, 60_000}).Draw(t, "max_bytes")
		cfg.MaxMsgsPer = rapid.SampledFrom([]int64{-1, -1, 50}).Draw(t, "max_msgs_per_subject")
		cfg.Discard = rapid.SampledFrom([]api.DiscardPolicy{api.DiscardOld, api.DiscardNew}).Draw(t, "discard")
		cfg.Retention = rapid.SampledFrom([]api.RetentionPolicy{api.LimitsPolicy, api.WorkQueuePolicy, api.InterestPolicy}).Draw(t, "retention")
		inRuns, single := machineWith(t, cfg), machineWith(t, cfg)
		single.cfg.MaxMsgSize = math.MaxInt32
		for incarnation := range uint64(3) {
			c := drawExport(t, incarnation+1)
			rec := c.AppendTo(nil)
			if a, b := inRuns.Apply(rec), single.Apply(rec); !reflect.DeepEqual(a, b) {
				t.Fatalf("the results are %+v and %+v", a, b)
			}
			if a, b := inRuns.store.State(), single.store.State(); a != b || inRuns.lastTime != single.lastTime {
				t.Fatalf("the states are %+v and %+v", a, b)
			}
			if !reflect.DeepEqual(messagesOf(inRuns), messagesOf(single)) || !reflect.DeepEqual(inRuns.ages, single.ages) {
				t.Fatal("the messages or their ages differ")
			}
		}
	})
}

// drawExport returns an incarnation's first batch. One of its messages may need more than a run gives it.
func drawExport(t *rapid.T, incarnation uint64) *command.Ingest {
	b := batch{inc: incarnation, base: 1, first: 1, chain: 1}
	for seq := range rapid.SampledFrom([]uint64{1, 7, runLength, 2*runLength + 3}).Draw(t, "messages") {
		b.msgs = append(b.msgs, seq+1)
	}
	c := b.command()
	c.Annotation = command.Annotation{Prefix: "york", Edge: "york", Stream: "POS"}
	for i := range c.Msgs {
		c.Msgs[i].Subject, c.Msgs[i].Time = []string{"a", "a", "b"}[i%3], int64(i*7919%100+i)
	}
	odd := &c.Msgs[rapid.IntRange(0, len(c.Msgs)-1).Draw(t, "index")]
	odd.Subject = rapid.SampledFrom([]string{"a", "a.*", string(slices.Repeat([]byte("a"), storage.MaxSubject))}).Draw(t, "subject")
	odd.Header = rapid.SampledFrom([][]byte{nil, header("Nats-Msg-Id", "1"), []byte("NATS/1.0 503\r\n\r\n")}).Draw(t, "header")
	return c
}

func machineWith(t *rapid.T, cfg api.StreamConfig) *Machine {
	m, err := New(cfg, [16]byte{1}, memstore.New())
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func messagesOf(m *Machine) (list []storage.Message) {
	_ = m.store.Range(0, func(msg storage.Message) bool { // a store in memory cannot fail
		list = append(list, msg)
		return true
	})
	return list
}
