package imports

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"
)

// job returns a message that is large enough to have a place of its own in the store's file.
func job(subject string, n int) string {
	return fmt.Sprintf("%s=JOB-%d-%s", subject, n, strings.Repeat("x", 9000))
}

// damageJob corrupts a job in the store of a stopped server.
func damageJob(dir string, n int) {
	check(filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.Name() != "msgs.db" {
			return err
		}
		return os.WriteFile(path, bytes.ReplaceAll(must(os.ReadFile(path)), fmt.Appendf(nil, "JOB-%d-", n), []byte("JOB-X-")), 0o600)
	}))
}

// importJobs imports three jobs, and creates the consumer C.
func (r *rig) importJobs() {
	r.stream(natsjs.StreamConfig{})
	r.publish(job("s.1", 1), job("s.2", 2), job("s.3", 3))
	r.imports("S")
	r.connect()
	r.await(Current, "")
	must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
}

// A damaged import never says "not found", is rebuilt without a change at the hub, and then delivers
// what its consumer has passed.
func TestDamageAtTheEdge(t *testing.T) {
	for _, linked := range []bool{false, true} {
		simulate(t, func(t *testing.T, r *rig) {
			r.importJobs()
			r.stopEdge()
			damageJob(r.edge.dir, 2)
			r.startEdge(r.edge.dir)
			if linked {
				r.connect()
				r.await(Current, "")
			}
			got := must(r.fetch("C", 9, true))
			time.Sleep(time.Minute)
			if !linked {
				r.await(Building, "damage")
				if _, err := must(r.edge.js.Stream(r.ctx, "S")).GetLastMsgForSubject(r.ctx, "s.2"); err == nil || !strings.Contains(err.Error(), "damage") {
					t.Errorf("reading the lost message: %v", err)
				}
				r.connect()
			}
			r.await(Current, "")
			got = append(got, must(r.fetch("C", 9, true))...)
			equal(t, "delivered", fmt.Sprint(got), "[1 3 2]")
			r.publish("s.4=4")
			r.awaitEqual("S")
			equal(t, "delivered next", fmt.Sprint(must(r.fetch("C", 9, true))), "[4]")
		})
	}
}

// An import keeps a message that the hub has lost. It counts the message if that expires unprocessed.
func TestDamageAtTheHub(t *testing.T) {
	for seq, lost := range map[int]uint64{1: 0, 2: 1} {
		simulate(t, func(t *testing.T, r *rig) {
			r.importJobs()
			must(r.fetch("C", 1, true))
			r.stopHub()
			damageJob(r.hub.dir, seq)
			r.startHub(r.hub.dir)
			time.Sleep(time.Minute)
			stream := must(r.hub.js.Stream(r.ctx, "S"))
			if _, err := stream.GetMsg(r.ctx, uint64(seq)); err == nil {
				t.Fatal("the message is intact")
			}
			expect := func(want Status) {
				t.Helper()
				time.Sleep(time.Minute)
				st := r.edgeFeeds.Status()[0]
				equal(t, "status", [...]any{st.State, st.Messages, st.Kept, st.Lost}, [...]any{want.State, want.Messages, want.Kept, want.Lost})
			}
			expect(Status{State: Current, Messages: 3, Kept: 1})
			r.publish("s.1=4", "s.2=5", "s.3=6")
			check(stream.DeleteMsg(r.ctx, 5))
			r.stopEdge()
			r.startEdge(r.edge.dir)
			r.connect()
			expect(Status{State: Current, Messages: 5, Kept: 1})
			check(stream.Purge(r.ctx, natsjs.WithPurgeSequence(6)))
			expect(Status{State: Current, Messages: 1, Lost: lost})
		})
	}
}

// A bucket keeps its keys when the hub loses the whole file, and takes their new values.
func TestHubLosesABucket(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		must(r.hub.js.CreateKeyValue(r.ctx, natsjs.KeyValueConfig{Bucket: "B"}))
		r.publish("$KV.B.a=1", "$KV.B.b=2")
		r.imports("KV_B")
		r.connect()
		r.await(Current, "")
		r.stopHub()
		check(filepath.WalkDir(r.hub.dir, func(path string, d os.DirEntry, err error) error {
			if err != nil || d.Name() != "msgs.db" {
				return err
			}
			return os.Remove(path)
		}))
		r.startHub(r.hub.dir)
		time.Sleep(2 * time.Minute)
		r.expect("KV_B", "1=1 2=2")
		r.publish("$KV.B.b=3", "$KV.B.b=4")
		r.expect("KV_B", "1=1 4=4")
		r.await(Current, "")
		equal(t, "kept", r.edgeFeeds.Status()[0].Kept, 1)
	})
}

// A consumer that has had no message gets the older ones of a corrected filter, from its start.
func TestUnusedConsumerGetsOlderMessages(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1", "s.a=2")
		r.imports("S:s.typo")
		r.connect()
		r.await(Current, "")
		consumers := map[uint64]string{0: "[1 2 3 4]", 2: "[2 3 4]", 4: "[4]"}
		for start := range consumers {
			cfg := natsjs.ConsumerConfig{Durable: fmt.Sprint("C", start), OptStartSeq: start}
			if start > 0 {
				cfg.DeliverPolicy = natsjs.DeliverByStartSequencePolicy
			}
			must(r.edge.js.CreateConsumer(r.ctx, "S", cfg))
		}
		r.imports("S:s.a")
		r.expect("S", "1=1 2=2")
		r.publish("s.a=3", "s.a=4")
		r.awaitEqual("S")
		for start, want := range consumers {
			equal(t, "delivered", fmt.Sprint(must(r.fetch(fmt.Sprint("C", start), 9, true))), want)
		}
	})
}

func TestWiderFilterCountsWhatReadersHavePassed(t *testing.T) {
	for _, reader := range []string{"consumer", "source"} {
		simulate(t, func(t *testing.T, r *rig) {
			r.stream(natsjs.StreamConfig{})
			r.publish("s.b=1", "s.b=2", "s.a=3", "s.b=4")
			r.imports("S:s.a")
			r.connect()
			r.await(Current, "")
			if reader == "source" {
				must(r.edge.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "C", Sources: []*natsjs.StreamSource{{Name: "S"}}}))
				r.expect("C", "1=3")
			} else {
				must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
				must(r.fetch("C", 1, true))
			}
			r.imports("S")
			r.awaitEqual("S")
			equal(t, "withheld", r.edgeFeeds.Fleet()[0].Withheld, 2)
		})
	}
}
