package deliver

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
)

// These tests concern the programs that read a hub's stream through a durable consumer.

// reader creates a consumer of DATA. No client deletes it.
func (w *world) reader(name, filter string) {
	w.T.Helper()
	_, err := w.down.from.AddConsumer("DATA", &nats.ConsumerConfig{Durable: name, FilterSubject: filter, AckPolicy: nats.AckExplicitPolicy, AckWait: time.Minute})
	w.Must("create "+name, err)
}

// fetch takes n messages from a consumer of DATA.
func (w *world) fetch(consumer string, n int, acknowledges bool) {
	w.T.Helper()
	nc := w.Connect(w.hub, nats.NoReconnect())
	defer nc.Close()
	for range n {
		m, err := nc.Request("$JS.API.CONSUMER.MSG.NEXT.DATA."+consumer, nil, 20*time.Second)
		w.Must("fetch", err)
		if acknowledges {
			w.Must("acknowledge", m.AckSync())
		}
	}
}

// alarmed returns the consumers that the checks of all nodes name with that code, and their counts.
func (w *world) alarmed(code health.Code) map[string]uint64 {
	found := map[string]uint64{}
	for _, m := range w.hubs {
		for _, c := range w.failing(m) {
			if c.Code == code && c.Object.Type == health.ConsumerObject {
				found[c.Object.Part] = max(found[c.Object.Part], c.Count)
			}
		}
	}
	return found
}

// withReaders runs script when the consumers "kafka", "current" and "other" have read, and "unused" has not.
func withReaders(t *testing.T, nodes int, script func(*world)) {
	run(t, 1, nodes, func(w *world) {
		w.join(recipe())
		w.reader("kafka", "plant.data.a")
		w.reader("current", "")
		w.reader("other", "plant.data.b")
		w.reader("unused", "")
		w.sell("data.a", 1)
		w.sell("data.b", 2)
		w.fetch("kafka", 1, true)
		w.fetch("other", 1, true)
		w.fetch("current", 2, true)
		script(w)
	})
}

func TestOvertakenReader(t *testing.T) {
	limit := func(cfg nats.StreamConfig) func(*world) {
		cfg.Name = "DATA"
		return func(w *world) { w.putStream(cfg) }
	}
	purge := func(req nats.StreamPurgeRequest) func(*world) {
		return func(w *world) { w.Must("purge", w.down.from.PurgeStream("DATA", &req)) }
	}
	restart := func(w *world) {
		for _, m := range w.hubs {
			m.Stop()
		}
		time.Sleep(10 * time.Minute)
		for _, m := range w.hubs {
			m.Start()
		}
	}
	maxAge := limit(nats.StreamConfig{MaxAge: 5 * time.Minute})
	for _, c := range []struct {
		name          string
		before, after func(*world) // ten sales come in between
		want          uint64
	}{
		{"max_age", maxAge, nil, 10},
		{"max_age while the hub is down", maxAge, restart, 10},
		{"max_msgs", limit(nats.StreamConfig{MaxMsgs: 4}), nil, 6},
		{"max_msgs_per_subject", limit(nats.StreamConfig{MaxMsgsPerSubject: 3}), nil, 7},
		{"lowered limit", nil, limit(nats.StreamConfig{MaxMsgs: 1}), 9},
		{"purge", nil, purge(nats.StreamPurgeRequest{}), 10},
		{"purge of its subject", nil, purge(nats.StreamPurgeRequest{Subject: "plant.data.a", Keep: 2}), 8},
		{"fetched, but never acknowledged", maxAge, func(w *world) { w.fetch("kafka", 10, false) }, 10},
		{"purge of another subject", nil, purge(nats.StreamPurgeRequest{Subject: "plant.data.b"}), 0},
		{"last values", limit(nats.StreamConfig{MaxMsgsPerSubject: 1}), nil, 0},
		{"read in time", maxAge, func(w *world) { w.fetch("kafka", 10, true) }, 0},
		{"removed by its own program", nil, func(w *world) {
			w.fetch("kafka", 10, false)
			purge(nats.StreamPurgeRequest{})(w)
		}, 0},
	} {
		for nodes, name := range map[int]string{1: c.name, 3: c.name + " in a cluster"} {
			t.Run(name, func(t *testing.T) {
				withReaders(t, nodes, func(w *world) {
					if c.before != nil {
						c.before(w)
					}
					for n := range 10 {
						w.sell("data.a", n)
						w.fetch("current", 1, true)
					}
					if c.after != nil {
						c.after(w)
					}
					time.Sleep(6 * time.Minute)
					got := w.alarmed(health.ImportLost)
					if got["kafka"] != c.want || len(got) != int(min(c.want, 1)) {
						w.T.Fatalf("the check names %v, want only kafka with %d", got, c.want)
					}
					w.acknowledge()
				})
			})
		}
	}
}

func TestMissOutlastsRestart(t *testing.T) {
	withReaders(t, 1, func(w *world) {
		w.sell("data.a", 3)
		w.Must("delete", w.down.from.DeleteMsg("DATA", 3))
		time.Sleep(time.Second)
		w.hub.PowerCut()
		w.hub.Start()
		w.shows(w.hub, health.ImportLost, "consumer kafka of stream DATA has missed messages")
	})
}

func TestOwnStreamRaisesNothing(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		w.putStream(nats.StreamConfig{Name: "DATA", Subjects: []string{"own"}, MaxMsgs: 2})
		w.reader("kafka", "")
		for n := range 5 {
			_, err := w.down.from.Publish("own", nil)
			w.Must("publish", err)
			if n == 0 {
				w.fetch("kafka", 1, true)
			}
		}
		time.Sleep(time.Minute)
		if got := w.alarmed(health.ImportLost); len(got) > 0 {
			w.T.Fatalf("the check names %v", got)
		}
	})
}

func TestRestoredReader(t *testing.T) {
	readOn := func(w *world) {
		w.sell("data.a", 3, 4)
		w.fetch("kafka", 2, true)
	}
	for name, restore := range map[string]func(*world){
		"backup": func(w *world) {
			time.Sleep(5 * time.Second)
			b, err := w.hub.Backup()
			w.Must("back up", err)
			readOn(w)
			w.hub.Kill()
			w.hub.Restore(b)
			w.hub.Start()
			time.Sleep(2 * time.Minute)
		},
		"disk image": func(w *world) { w.revert(w.hub, func() { readOn(w) }) },
	} {
		t.Run(name, func(t *testing.T) {
			withReaders(t, 1, func(w *world) {
				restore(w)
				w.fetch("kafka", 2, true) // the repeats
				var named []string
				for consumer := range w.alarmed(health.ImportRepeats) {
					named = append(named, consumer)
				}
				slices.Sort(named)
				if want := []string{"current", "kafka", "other"}; !slices.Equal(named, want) {
					w.T.Fatalf("the check names %v, want %v", named, want)
				}
				w.Must("acknowledge", w.hub.Ack(health.ImportRepeats))
				if got := w.alarmed(health.ImportRepeats); len(got) > 0 {
					w.T.Fatalf("after the acknowledgement the check names %v", got)
				}
				w.hub.Logged = func(line string) {
					if strings.Contains(line, "consumer kafka") {
						w.T.Errorf("a start repeats the acknowledged alarm: %s", line)
					}
				}
				w.hub.Stop()
				w.hub.Start()
			})
		})
	}
}
