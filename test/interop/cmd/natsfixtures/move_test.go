package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/test/interop/programs"
)

// history runs random requests, and records what its client sees. No timer runs out during it.
type history struct {
	client
	random *rand.Rand
	seen   []string
}

// historyStreams has the configurations by name. M mirrors S, and the work queue Q sources the interest stream I.
var historyStreams = map[string]string{
	"S": `"subjects":["S.*"]`,
	"I": `"subjects":["I.*"],"retention":"interest"`,
	"M": `"mirror":{"name":"S"}`,
	"Q": `"retention":"workqueue","sources":[{"name":"I","subject_transforms":[{"src":"I.0","dest":"Q.0"},{"src":"I.1","dest":"Q.1"}]}]`,
}

func (h *history) see(what ...any) { h.seen = append(h.seen, fmt.Sprintln(what...)) }

// settle waits until the copies have all messages, and the interest stream has dropped them.
func (h *history) settle() {
	state := func(name string) nats.StreamState { return must(h.js.StreamInfo(name)).State }
	await("the copies", func() bool {
		return state("M").LastSeq == state("S").LastSeq && state("Q").LastSeq >= state("I").LastSeq && state("I").Msgs == 0
	})
}

func (h *history) run(steps int) {
	n := h.random.IntN
	for range steps {
		stream := []string{"S", "M", "Q"}[n(3)]
		switch n(5) {
		case 0, 1:
			to := []string{"S", "I"}[n(2)]
			seq := must(h.js.Publish(fmt.Sprint(to, ".", n(2)), fmt.Append(nil, n(1000)))).Sequence
			await("a copy", func() bool {
				return must(h.js.StreamInfo(map[string]string{"S": "M", "I": "Q"}[to])).State.LastSeq >= seq
			})
			h.see(to, seq)
		default:
			if must(h.js.ConsumerInfo(stream, "c")).NumPending == 0 {
				continue
			}
			m := h.fetch(stream, "c", 1)[0]
			meta := must(m.Metadata())
			h.see(stream, m.Subject, string(m.Data), meta.Sequence, meta.NumDelivered)
			if answer := []string{"+ACK", "+ACK", "+ACK", `-NAK {"delay":7200000000000}`, ""}[n(5)]; answer != "" {
				must(h.nc.Request(m.Reply, []byte(answer), time.Minute))
			}
		}
	}
	h.settle()
}

func (h *history) inspect() {
	streams := map[string]wantStream{}
	h.describe(streams)
	for _, name := range []string{"S", "I", "M", "Q"} {
		s := streams["A/"+name]
		h.see(name, s.State.Msgs, s.State.LastSeq, len(s.Consumers))
		if c := s.Consumers["c"]; c != nil {
			h.see(c.Delivered.Consumer, c.Delivered.Stream, c.NumAckPending, c.NumPending)
		}
	}
}

// After a random history in nats-server, clients see the same after its restart, after an import of its
// store, and after a backup and a restore of the imported streams.
func TestMoveEqualsRestart(t *testing.T) {
	p := programs.Programs{Edge: *edge, NatsServer: *natsServer}
	check(p.Missing(t.Context(), t.TempDir()))
	for seed := range uint64(2) {
		work := t.TempDir()
		store := func(name string) string { return filepath.Join(work, name) }
		withServer(p.NatsServer, work, store("nats"), func(a, b client) {
			for _, name := range []string{"S", "I", "M", "Q"} {
				a.stream(name, historyStreams[name])
				if name != "I" {
					must(a.js.AddConsumer(name, &nats.ConsumerConfig{Durable: "c", AckPolicy: nats.AckExplicitPolicy, AckWait: time.Hour}))
				}
			}
			await("the source", func() bool { return must(a.js.StreamInfo("I")).State.Consumers == 1 })
			(&history{client: a, random: rand.New(rand.NewPCG(seed, 1))}).run(60)
			b.stream("ODD", `"subjects":["odd.*"]`)
			for _, subject := range []string{"odd.\x00", "odd.even"} {
				must(b.js.Publish(subject, nil))
			}
		})
		importStore := func(flags ...string) (string, int) {
			cmd := exec.CommandContext(t.Context(), p.Edge, append([]string{"storage", "import", "--from-nats", store("nats"), "-sd", store("imported")}, flags...)...)
			out, _ := cmd.CombinedOutput()
			return string(out), cmd.ProcessState.ExitCode()
		}
		if out, code := importStore(); code != 1 || !strings.Contains(out, "B/ODD: message 1") || !strings.Contains(out, "--skip-invalid") {
			t.Fatalf("an import with an invalid message exits with %d:\n%s", code, out)
		}
		if out, code := importStore("--skip-invalid"); code != 0 || !strings.Contains(out, "skipped: stream B/ODD: message 1") {
			t.Fatalf("an import without the invalid message exits with %d:\n%s", code, out)
		}

		seen, configs := map[string][]string{}, map[string]json.RawMessage{}
		resume := func(how string, a client) {
			h := &history{client: a, random: rand.New(rand.NewPCG(seed, 2))}
			h.inspect()
			h.run(40)
			h.inspect()
			seen[how] = h.seen
		}
		withServer(p.NatsServer, work, store("nats"), func(a, _ client) { resume("restart", a) })
		withServer(p.Edge, work, store("imported"), func(a, _ client) {
			a.snapshots(work)
			for name := range historyStreams {
				var info struct{ Config json.RawMessage }
				check(json.Unmarshal(a.request("STREAM.INFO."+name, ""), &info))
				configs[name] = info.Config
			}
			resume("import", a)
		})
		withServer(p.Edge, work, store("restored"), func(a, _ client) {
			for name, config := range configs {
				a.restore(name, config, must(os.ReadFile(filepath.Join(work, "snapshots", "A", name))))
			}
			resume("restore", a)
		})
		for how, got := range seen {
			if !slices.Equal(got, seen["restart"]) {
				t.Errorf("seed %d: after the %s clients see\n%v\nand after a restart\n%v", seed, how, got, seen["restart"])
			}
		}
	}
}
