package jetstream

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/transfertest"
)

// randomClient runs random requests on a server, and records what its client sees.
type randomClient struct {
	*backupRig
	random *rand.Rand
	seen   []string
}

var historyStreams = []jetstream.StreamConfig{
	{Name: "S", Subjects: []string{"S.>"}, AllowMsgSchedules: true, Duplicates: time.Minute},
	{Name: "I", Subjects: []string{"I.*"}, Retention: jetstream.InterestPolicy},
	{Name: "M", Mirror: &jetstream.StreamSource{Name: "S"}},
	{Name: "Q", Retention: jetstream.WorkQueuePolicy, Sources: []*jetstream.StreamSource{{Name: "I", SubjectTransforms: []jetstream.SubjectTransformConfig{
		{Source: "I.0", Destination: "Q.0"}, {Source: "I.1", Destination: "Q.1"},
	}}}},
}

func (h *randomClient) see(what ...any) { h.seen = append(h.seen, fmt.Sprintln(what...)) }

func (h *randomClient) step() {
	ctx, n := h.t.Context(), h.random.IntN
	stream, name := historyStreams[n(4)].Name, fmt.Sprint("c", n(2))
	s := must(h.js.Stream(ctx, stream))
	switch n(12) {
	case 0, 1, 2:
		ack := must(h.js.Publish(ctx, fmt.Sprint("SI"[n(2):][:1], ".", n(3)), nil, jetstream.WithMsgID(fmt.Sprint(n(40)))))
		h.see(*ack)
	case 3:
		h.see(must(h.js.PublishMsg(ctx, &nats.Msg{Subject: "S.plan", Header: nats.Header{
			"Nats-Schedule": {[]string{"@every 7s", "*/9 * * * * *"}[n(2)]}, "Nats-Schedule-Target": {"S.out"},
		}})))
	case 4:
		h.see(s.DeleteMsg(ctx, s.CachedInfo().State.LastSeq-uint64(n(2))))
	case 5, 6:
		cfg := jetstream.ConsumerConfig{Durable: name, AckWait: 20 * time.Second, MaxDeliver: 3}
		if stream != "Q" {
			cfg.FilterSubject = ">"
			cfg.DeliverPolicy = []jetstream.DeliverPolicy{jetstream.DeliverAllPolicy, jetstream.DeliverNewPolicy, jetstream.DeliverLastPolicy, jetstream.DeliverLastPerSubjectPolicy}[n(4)]
		}
		_, err := s.CreateConsumer(ctx, cfg)
		h.see(err)
	case 7:
		cfg := s.CachedInfo().Config
		cfg.MaxConsumers, cfg.ConsumerLimits = 1+n(2), jetstream.StreamConsumerLimits{MaxAckPending: 1 + n(9), InactiveThreshold: time.Hour}
		_, err := h.js.UpdateStream(ctx, cfg)
		h.see(err)
	default:
		h.consume(s, name, 1+n(3))
	}
	synctest.Wait()
}

func (h *randomClient) consume(s jetstream.Stream, name string, most int) {
	c, err := s.Consumer(h.t.Context(), name)
	if err != nil {
		return
	}
	var got []jetstream.Msg
	for m := range must(c.FetchNoWait(most)).Messages() {
		got = append(got, m)
	}
	for _, m := range got {
		meta := must(m.Metadata())
		h.see(meta.Sequence, meta.NumDelivered, meta.NumPending, m.Subject(), m.Headers())
		if answer := []string{"+ACK", "+ACK", "-NAK", `-NAK {"delay":50000000000}`, ""}[h.random.IntN(5)]; answer != "" {
			must(h.nc.Request(m.Reply(), []byte(answer), time.Second))
		}
	}
}

func (h *randomClient) inspect() {
	for _, cfg := range historyStreams {
		s := must(h.js.Stream(h.t.Context(), cfg.Name))
		h.see(cfg.Name, must2(h.e.Stream(cfg.Name)).Identity(), s.CachedInfo().State.LastSeq)
		for _, m := range h.messages(cfg.Name) {
			h.see(m.Seq, m.Time/int64(time.Second), m.Subject, slices.Sorted(strings.Lines(string(m.Header)))) // the client writes headers in any order
		}
		for c := range s.ListConsumers(h.t.Context()).Info() {
			if h.see(c.Name, c.Created); c.Config.DeliverSubject == "" {
				h.see(c.Config.InactiveThreshold, c.Config.MaxAckPending, c.Delivered.Consumer, c.Delivered.Stream, c.AckFloor.Consumer, c.AckFloor.Stream,
					c.NumAckPending, c.NumRedelivered, c.NumPending)
			}
		}
	}
}

// After a random history, clients see the same after a restore as after a restart.
func TestRestore_EqualsRestart(t *testing.T) {
	for seed := range uint64(5) {
		runInBubble(t, fmt.Sprint(seed), func(t *testing.T) {
			h := &randomClient{backupRig: newBackupRig(t, t.TempDir()), random: rand.New(rand.NewPCG(seed, 1))}
			for _, cfg := range historyStreams {
				must(h.js.CreateStream(t.Context(), cfg))
			}
			pauses := 0
			pause := func(seconds int) { // no request falls on the moment of a timer
				pauses++
				time.Sleep(time.Duration(seconds)*time.Second + time.Duration(pauses)*time.Microsecond)
			}
			for range 70 {
				pause(1)
				h.step()
			}
			pause(3)
			var backups []*transfertest.Backup
			for _, i := range h.random.Perm(len(historyStreams)) {
				backups = append(backups, must(transfertest.Take(h.nc, historyStreams[i].Name, nil)))
			}
			h.stop()
			time.Sleep(time.Until(time.Now().Add(10 * time.Second).Truncate(time.Second).Add(time.Millisecond))) // both servers start in the same half second
			restarted := &randomClient{backupRig: newBackupRig(t, h.dir), random: rand.New(rand.NewPCG(seed, 2))}
			restored := &randomClient{backupRig: newBackupRig(t, t.TempDir()), random: rand.New(rand.NewPCG(seed, 2))}
			for _, b := range backups {
				must(b.Restore(restored.nc))
			}
			for i := range 30 {
				pause(3)
				for _, h := range []*randomClient{restarted, restored} {
					if i%29 == 0 {
						h.inspect()
					}
					h.step()
				}
			}
			if !slices.Equal(restarted.seen, restored.seen) {
				i := 0
				for i < min(len(restarted.seen), len(restored.seen))-1 && restarted.seen[i] == restored.seen[i] {
					i++
				}
				t.Errorf("after %.200q\na restart shows %s\na restore shows %s", restarted.seen[max(i-1, 0)], restarted.seen[i], restored.seen[i])
			}
		})
	}
}
